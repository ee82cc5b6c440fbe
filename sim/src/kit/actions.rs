//! Clients of a kit as workers. They carry out the tasks of a real [`Worker`], with the user's
//! closure in place of the action, and they delay, lose and repeat its results.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

use plimsoll::action::{ACTIONS, Action, ActionError, Run};
use plimsoll::decode_value;
use plimsoll::query::ReadMode;
use plimsoll::schedule::JOBS;
use plimsoll::thunk::{RESERVED_PREFIX, Registry};
use plimsoll::transaction::ThunkId;
use plimsoll_core::action::attempt::{Lease, Report};
use plimsoll_core::action::steps::{Step, Terms};
use plimsoll_core::thunk::job::ACTION_PREFIX;
use plimsoll_core::time::Monotonic;
use plimsoll_engine::client::worker::{Look, Setback, Survey, Task, Ticket, Worker};
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::Stream;

use super::seen::Sight;
use crate::client::{Ask, End, Ending, Event, Next, Reply, Script};

const SLOTS: usize = 16;
/// The share of turns before which the worker crashes, and another one begins.
const CRASHES: f64 = 0.002;
/// The share of attempts that time out although they have run.
const TIMEOUTS: f64 = 0.25;
/// The longest delays of a result in microseconds: usually, and after a timeout. The second exceeds
/// the default backoff, so a late result may come before or after that of the next attempt.
const DELAYS_US: (u64, u64) = (300_000, 3_000_000);

/// Makes an attempt, and returns its report and perhaps a late second one, with their delays.
type Attempt = dyn Fn(&Lease, &mut Stream) -> Vec<(u64, Report)>;

/// Stands for an action.
pub(super) struct Mock {
    pub(super) name: &'static str,
    terms: Terms,
    attempt: Box<Attempt>,
}

impl Mock {
    pub(super) fn of<A: Action>(
        answer: impl Fn(A, Run<'_, ()>, &mut Stream) -> Result<A::Output, ActionError> + 'static,
    ) -> Self {
        let attempt = move |lease: &Lease, random: &mut Stream| {
            let report = match lease.begin::<A, _>(&()) {
                Ok((action, run)) => lease.report::<A>(answer(action, run, random)),
                Err(report) => return vec![(0, report)],
            };
            if !random.chance(TIMEOUTS) {
                return vec![(random.below(DELAYS_US.0), report)];
            }
            let timeout = lease.report::<A>(Err(ActionError::Retry("timed out in the test kit".to_owned())));
            let late = random.chance(0.7).then(|| (random.below(DELAYS_US.1), report));
            [(0, timeout)].into_iter().chain(late).collect()
        };
        Self {
            name: A::NAME,
            terms: Terms::of::<A>(),
            attempt: Box::new(attempt),
        }
    }
}

/// The worker of one action, whose tasks all clients share.
#[derive(Clone, Default)]
pub(super) struct Crew(Rc<RefCell<Option<SharedProcess>>>);

type SharedProcess = Rc<RefCell<Process>>;

/// A worker until it crashes.
pub(super) struct Process {
    worker: Worker,
    /// The beginning of the latest turn, since scripts see no time.
    now_us: u64,
    look: Option<Look>,
    /// The attempts that run, each with the time at which it returns.
    running: Vec<(u64, Ticket, Report)>,
    waiting: Vec<Waiting>,
}

/// A step that is yet to be submitted.
struct Waiting {
    ready_us: u64,
    /// `None` for a late result, which stands for that of a worker that has stalled.
    ticket: Option<Ticket>,
    step: Step,
}

impl Crew {
    pub(super) fn has_ready(&self, now_us: u64) -> bool {
        self.0.borrow().as_ref().is_some_and(|process| {
            let process = process.borrow();
            process.waiting.iter().any(|waiting| waiting.ready_us <= now_us)
                || process.running.iter().any(|(returns_us, ..)| *returns_us <= now_us)
        })
    }

    /// The process for which a client takes its turn.
    pub(super) fn process(&self, mock: &Mock, now_us: u64, random: &mut Stream) -> SharedProcess {
        let mut current = self.0.borrow_mut();
        current.take_if(|_| random.chance(CRASHES));
        let process = current.get_or_insert_with(|| {
            Rc::new(RefCell::new(Process {
                worker: Worker::new([mock.terms], SLOTS, random.bits()),
                now_us,
                look: None,
                running: Vec::new(),
                waiting: Vec::new(),
            }))
        });
        process.borrow_mut().now_us = now_us;
        Rc::clone(process)
    }
}

impl Process {
    /// Ends the attempts whose time has come, and takes the worker's tasks.
    fn advance(&mut self, mock: &Mock, registry: &Registry, random: &mut Stream) {
        let now_us = self.now_us;
        for (_, ticket, report) in self.running.extract_if(.., |(returns_us, ..)| *returns_us <= now_us) {
            self.worker.on_returned(Monotonic(now_us), ticket, report);
        }
        for task in self.worker.poll(registry, Monotonic(now_us)) {
            match task {
                // Turns come at their own pace, so nothing waits for a change.
                Task::Look { look, .. } => self.look = Some(look),
                Task::Submit {
                    ticket, step, after, ..
                } => self.waiting.push(Waiting {
                    ready_us: now_us + after.as_micros() as u64,
                    ticket: Some(ticket),
                    step,
                }),
                Task::Run { ticket, lease, .. } => {
                    let mut reports = (mock.attempt)(&lease, random).into_iter();
                    let (delay_us, report) = reports.next().expect("an attempt has a report");
                    self.running.push((now_us + delay_us, ticket, report));
                    self.waiting.extend(reports.map(|(delay_us, report)| Waiting {
                        ready_us: now_us + delay_us,
                        ticket: None,
                        step: Step::Finish(report),
                    }));
                }
                Task::Interrupt => unreachable!("a worker of the kit is never stopped"),
            }
        }
    }

    fn take_ready(&mut self) -> Option<Waiting> {
        let ready = self.waiting.iter().position(|one| one.ready_us <= self.now_us)?;
        Some(self.waiting.remove(ready))
    }
}

/// Makes the script that submits a step.
type Submit = Box<dyn Fn(Step, &mut Stream) -> Box<dyn Script>>;

/// One turn of a worker: it submits a step that is ready, if need be after a look at the queue.
pub(super) struct WorkerTurn {
    pub(super) mock: Rc<Mock>,
    pub(super) process: SharedProcess,
    pub(super) registry: std::sync::Arc<Registry>,
    pub(super) submit: Submit,
    pub(super) random: Stream,
    pub(super) submitted: Option<(Option<Ticket>, Box<dyn Script>)>,
}

impl WorkerTurn {
    fn choose_step(&mut self, event: Event) -> Result<Next, String> {
        let mut process = self.process.borrow_mut();
        let now = Monotonic(process.now_us);
        let may_look = event == Event::Begin;
        match event {
            Event::Begin => {}
            Event::Replied {
                reply: Reply::Rows { at, answer },
                ..
            } => {
                let survey = Survey::new(at, at.unix_millis(), answer);
                process.worker.on_survey(&self.registry, now, 0, Ok(survey));
            }
            Event::Replied { .. } => {
                let why = "the queue was not read".to_owned();
                let setback = Setback::Passing(why.clone());
                process.worker.on_survey(&self.registry, now, 0, Err(setback));
                return Ok(Next::Done(Ending::of(End::Refused(why))));
            }
        }
        process.advance(&self.mock, &self.registry, &mut self.random);
        let ready = process.take_ready();
        if let Some(look) = process.look.take_if(|_| ready.is_none() && may_look) {
            return Ok(Next::Ask(Ask::Read {
                mode: ReadMode::Strict,
                query: look.query,
            }));
        }
        // The history expects a transaction of each turn, so a lease may be empty.
        let (ticket, step) = ready.map_or((None, Step::Lease(Vec::new())), |one| (one.ticket, one.step));
        let script = (self.submit)(step, &mut self.random);
        self.submitted.insert((ticket, script)).1.next(Event::Begin)
    }
}

impl fmt::Debug for WorkerTurn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a worker of {}", self.mock.name)
    }
}

impl Script for WorkerTurn {
    fn function(&self) -> &'static str {
        self.mock.name
    }

    fn steps(&self) -> &[MicroOperation] {
        &[]
    }

    fn next(&mut self, event: Event) -> Result<Next, String> {
        let Some((ticket, script)) = &mut self.submitted else {
            return self.choose_step(event);
        };
        let next = script.next(event.clone())?;
        let (Next::Done(Ending { end, .. }), Event::Replied { reply, .. }, Some(ticket)) = (&next, event, *ticket)
        else {
            return Ok(next);
        };
        let result = match (end, reply) {
            // After a reservation the last reply is that of its release, and the leases are lost.
            (End::Ok(_), Reply::Committed { output, .. }) => Ok(decode_value(&output).unwrap_or_default()),
            (End::Ok(_), _) => Ok(Vec::new()),
            (End::Aborted(why), _) => Err(Setback::Lasting(why.clone())),
            (end, _) => Err(Setback::Passing(format!("{end:?}"))),
        };
        let mut process = self.process.borrow_mut();
        let now = Monotonic(process.now_us);
        process.worker.on_submitted(&self.registry, now, ticket, result);
        process.advance(&self.mock, &self.registry, &mut self.random);
        Ok(next)
    }
}

/// Names the jobs and actions in these snapshots that no build of the kit can run.
pub(super) fn unregistered(sights: &[Sight], is_known: impl Fn(&ThunkId) -> bool) -> BTreeSet<String> {
    let lacks = |name: &str, version| {
        !is_known(&ThunkId {
            name: name.into(),
            version,
        })
    };
    let (jobs, actions, mut warnings) = (JOBS.all(), ACTIONS.all(), BTreeSet::new());
    for (key, found) in sights.iter().flat_map(|sight| &sight.entries) {
        if jobs.contains(key)
            && let Ok(job) = JOBS.decode_value(key, &found.value)
            && !job.name.starts_with(RESERVED_PREFIX)
            && lacks(&job.name, job.version)
        {
            warnings.insert(format!(
                "thunk {} v{} is scheduled but not registered, so it never runs; add `.thunk::<T>()`",
                job.name, job.version
            ));
        } else if actions.contains(key)
            && let Ok(action) = ACTIONS.decode_value(key, &found.value)
            && lacks(&format!("{ACTION_PREFIX}{}", action.name), 1)
        {
            warnings.insert(format!(
                "action {} is enqueued but not registered, so it never runs; add `.action(..)`",
                action.name
            ));
        }
    }
    warnings
}
