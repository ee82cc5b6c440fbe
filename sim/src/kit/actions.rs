//! Clients of a kit as workers. They submit the transactions of a real worker, with the user's
//! closure in place of the action, and they delay, lose and repeat its results.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

use plimsoll::action::{ACTIONS, Action, ActionError, Run};
use plimsoll::decode_value;
use plimsoll::protocol::{Query, ReadMode, Scan};
use plimsoll::schedule::JOBS;
use plimsoll::thunk::{RESERVED_PREFIX, Registry};
use plimsoll::transaction::ThunkId;
use plimsoll_core::internal::actions::{ACTION_PREFIX, Lease, Report, Step, by_group, due_entry, due_range};
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::Stream;

use super::seen::Sight;
use crate::client::{Ask, End, Ending, Event, Next, Reply, Script};

/// How many due actions a client looks at.
const HEAD: usize = 16;
/// The share of attempts that time out although they have run.
const TIMEOUTS: f64 = 0.25;
/// The longest delays of a result in microseconds: usually, and after a timeout. The second exceeds
/// the default backoff, so a late result may come before or after that of the next attempt.
const DELAYS_US: (u64, u64) = (300_000, 3_000_000);

/// Makes an attempt, and returns its reports with their delays.
type Attempt = dyn Fn(&Lease, &mut Stream) -> Vec<(u64, Report)>;

/// Stands for an action.
pub(super) struct Mock {
    pub(super) name: &'static str,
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
        let (name, attempt) = (A::NAME, Box::new(attempt));
        Self { name, attempt }
    }
}

/// The reports on one action that are yet to be submitted, each with its time in microseconds.
#[derive(Clone, Default)]
pub(super) struct Reports(Rc<RefCell<Vec<(u64, Step)>>>);

impl Reports {
    pub(super) fn has_ready(&self, now_us: u64) -> bool {
        self.0.borrow().iter().any(|(ready_us, _)| *ready_us <= now_us)
    }

    fn take_ready(&self, now_us: u64) -> Option<Step> {
        let mut all = self.0.borrow_mut();
        let ready = all.iter().position(|(ready_us, _)| *ready_us <= now_us)?;
        Some(all.remove(ready).1)
    }

    fn add(&self, ready_us: u64, step: Step) {
        self.0.borrow_mut().push((ready_us, step));
    }
}

/// Makes the script that submits a step.
type Submit = Box<dyn Fn(Step, &mut Stream) -> Box<dyn Script>>;

/// One turn of a worker: it submits a report that is ready, or else leases what is due.
pub(super) struct WorkerTurn {
    pub(super) mock: Rc<Mock>,
    pub(super) reports: Reports,
    pub(super) registry: std::sync::Arc<Registry>,
    pub(super) submit: Submit,
    pub(super) now_us: u64,
    pub(super) random: Stream,
    pub(super) submitted: Option<(Step, Box<dyn Script>)>,
}

impl WorkerTurn {
    fn begin(&mut self, step: Step) -> Result<Next, String> {
        let script = (self.submit)(step.clone(), &mut self.random);
        self.submitted.insert((step, script)).1.next(Event::Begin)
    }

    fn choose_step(&mut self, event: Event) -> Result<Next, String> {
        match event {
            Event::Begin => match self.reports.take_ready(self.now_us) {
                Some(step) => self.begin(step),
                None => Ok(Next::Ask(Ask::Read {
                    mode: ReadMode::Strict,
                    query: Query::scan(Scan::forward(due_range(self.mock.name), HEAD)),
                })),
            },
            Event::Replied {
                reply: Reply::Rows { at, answer },
                ..
            } => {
                let entries = answer.ranges.iter().flatten().filter_map(|(key, _)| due_entry(key));
                let due = entries.filter(|(due, _)| *due <= at).map(|(_, id)| id);
                // The history expects a transaction of each turn, so a lease may be empty.
                let largest = by_group(&self.registry, due).into_iter().max_by_key(Vec::len);
                self.begin(Step::Lease(largest.unwrap_or_default()))
            }
            Event::Replied { .. } => Ok(Next::Done(Ending::of(End::Refused(
                "the queue was not read".to_owned(),
            )))),
        }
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
        let Some((step, script)) = &mut self.submitted else {
            return self.choose_step(event);
        };
        let next = script.next(event.clone())?;
        let (Next::Done(Ending { end, .. }), Event::Replied { reply, .. }) = (&next, event) else {
            return Ok(next);
        };
        match (step, end, reply) {
            (Step::Lease(_), End::Ok(_), Reply::Committed { output, .. }) => {
                // After a reservation the last reply is that of its release, and the leases are lost.
                for lease in decode_value::<Vec<Lease>>(&output).unwrap_or_default() {
                    for (delay_us, report) in (self.mock.attempt)(&lease, &mut self.random) {
                        self.reports.add(self.now_us + delay_us, Step::Finish(report));
                    }
                }
            }
            (Step::Lease(_), ..) | (_, End::Ok(_), _) => {}
            (Step::Finish(report) | Step::Defer(report), ..) => {
                self.reports.add(self.now_us + DELAYS_US.0, Step::Defer(report.clone()));
            }
        }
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
