//! What the clients of a kit do: they submit what the user's closures draw, and read everything
//! from time to time.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use plimsoll::id::TransactionId;
use plimsoll::query::ReadMode;
use plimsoll::transaction::Abort;
use plimsoll::{Stage, Staging};
use plimsoll_core::action::steps::Step;
use plimsoll_core::record::Submitted;
use plimsoll_core::thunk::{Registry, Thunk};
use plimsoll_engine::client::admit_call;
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::{Seed, Stream};

use super::actions::{Crew, Mock, WorkerTurn};
use super::kinds::Kinds;
use super::memory::Memory;
use super::seen::{Seen, Sent, Sight, entries_of, everything};
use super::timetable::Departure;
use crate::client::{Ask, Ending, Event, Next, Noted, Reply, Script, Scripts, StagedScript, Turn, new_id};

/// How long a client rests that has nothing to submit, in microseconds.
const REST_US: u64 = 50_000;

/// A transaction that was drawn.
#[derive(Clone, Debug)]
pub(super) struct Drawn {
    /// The name of its thunk.
    pub(super) name: &'static str,
    pub(super) call: Submitted,
    /// Whether it has no declared keys.
    pub(super) finds_keys: bool,
}

impl Drawn {
    /// The call as a handle would submit it first. It stays as it is if it is not valid,
    /// which its node will say.
    pub(super) fn with_terms(self, registry: &Registry) -> Self {
        match admit_call(
            registry,
            TransactionId::from_u128(0),
            &self.call.thunk,
            &self.call.arguments,
        ) {
            Ok(transaction) => Self {
                call: transaction.call,
                finds_keys: false,
                ..self
            },
            Err(_) => self,
        }
    }
}

/// One of the user's closures, and how often it is used compared with the others.
pub(super) struct Source {
    pub(super) weight: u64,
    pub(super) draw: Draw,
    /// The build whose clients these are.
    pub(super) build: usize,
}

/// Draws a transaction for a client with this memory, if there is one for it.
type DrawThunk = Box<dyn Fn(&mut Stream, &Memory<'_>) -> Option<Drawn>>;

/// Draws stages, and starts them.
type DrawStages = Box<dyn Fn(&mut Stream, &Setting) -> StagedScript>;

/// What a closure of the user draws.
pub(super) enum Draw {
    /// A transaction of one thunk.
    Thunk(DrawThunk),
    /// A transaction in stages.
    Stages(DrawStages),
    /// A turn as the worker of an action, with the function that encodes its steps.
    Action(Rc<Mock>, fn(Step) -> Drawn),
}

/// The options with which staged transactions are started.
pub(super) struct Setting {
    pub(super) registry: Arc<Registry>,
    pub(super) staging: Staging,
    pub(super) kinds: Kinds,
    /// Whether nodes may have another build than the client.
    pub(super) meets_other_builds: bool,
}

impl Setting {
    /// The script of a transaction without declared keys.
    fn open(&self, drawn: Drawn, random: &mut Stream) -> StagedScript {
        let called = (drawn.call.thunk, drawn.call.arguments);
        StagedScript::alone(drawn.name, &self.registry, new_id(random), self.staging.clone(), called)
    }

    /// Gives arguments their names, as a handle does for a node of another build.
    pub(super) fn name(&self, call: &mut Submitted) {
        if self.meets_other_builds
            && let Some(named) = self.registry.by_name(&call.thunk, &call.arguments)
        {
            call.arguments = named;
        }
    }
}

impl Draw {
    /// Draws stages that end in a `T`.
    pub(super) fn stages<T, F>(draw: impl Fn(&mut Stream) -> F + 'static) -> Self
    where
        T: Thunk,
        F: AsyncFn(Stage) -> Result<T, Abort> + 'static,
    {
        let script = move |random: &mut Stream, setting: &Setting| {
            let stages = draw(random);
            let id = new_id(random);
            let staging = setting.staging.clone();
            StagedScript::new(T::NAME, &setting.registry, id, staging, Noted::default(), stages)
        };
        Self::Stages(Box::new(script))
    }
}

/// The clients' scripts.
pub(super) struct KitScripts {
    pub(super) sources: Rc<Vec<Source>>,
    /// The worker of each source that is an action.
    pub(super) crews: Vec<Crew>,
    pub(super) seen: Rc<RefCell<Seen>>,
    pub(super) builds: Vec<Rc<Setting>>,
    /// The only transactions that are still to begin; `None` if clients draw freely.
    pub(super) timetable: Option<Vec<Departure>>,
}

impl KitScripts {
    /// Chooses workloads by their weights, until one has a transaction for the client.
    fn draw(&self, client: usize, now_us: u64, random: &mut Stream) -> Option<Box<dyn Script>> {
        if let Some(source) = self.crews.iter().position(|crew| crew.has_ready(now_us)) {
            return self.depart(source, (client, now_us), random);
        }
        // Workers must keep up whatever the weights of the workloads are.
        let total: u64 = self.sources.iter().map(|source| source.weight).sum();
        let mut weights = Vec::from_iter(self.sources.iter().map(|source| match source.draw {
            Draw::Action(..) => total.div_ceil(8),
            _ => source.weight,
        }));
        (0..weights.len()).find_map(|_| {
            let source = random.weighted(&weights);
            weights[source] = 0;
            self.depart(source, (client, now_us), random)
        })
    }

    /// Asks one workload for a transaction, and notes how to draw it again.
    fn depart(&self, source: usize, (client, time_us): (usize, u64), random: &mut Stream) -> Option<Box<dyn Script>> {
        let departure = Departure {
            client,
            time_us,
            source,
            random: random.clone(),
        };
        let script = self.script(source, (client, time_us), random)?;
        self.seen.borrow_mut().departures.push(departure);
        Some(script)
    }

    fn script(&self, source: usize, (client, now_us): (usize, u64), random: &mut Stream) -> Option<Box<dyn Script>> {
        let Source { draw, build, .. } = &self.sources[source];
        let (setting, seen) = (Rc::clone(&self.builds[*build]), Rc::clone(&self.seen));
        let stages = match draw {
            Draw::Thunk(draw) => {
                let drawn = draw(random, &Memory::new(&self.seen.borrow(), client))?;
                if !drawn.finds_keys {
                    let drawn = drawn.with_terms(&setting.registry);
                    return Some(Box::new(Submission { drawn, setting, seen }));
                }
                setting.open(drawn, random)
            }
            Draw::Stages(draw) => draw(random, &setting),
            &Draw::Action(ref mock, encode) => {
                return Some(Box::new(WorkerTurn {
                    mock: Rc::clone(mock),
                    process: self.crews[source].process(mock, now_us, random),
                    registry: Arc::clone(&setting.registry),
                    submit: Box::new(move |step, random| {
                        let (setting, seen) = (Rc::clone(&setting), Rc::clone(&seen));
                        let stages = setting.open(encode(step), random);
                        Box::new(InStages { stages, setting, seen })
                    }),
                    random: Seed(random.bits()).stream("kit.worker"),
                    submitted: None,
                }));
            }
        };
        Some(Box::new(InStages { stages, setting, seen }))
    }
}

impl Scripts for KitScripts {
    fn transaction(&mut self, _: &mut Stream) -> Box<dyn Script> {
        unreachable!("a transaction of a kit is drawn for one client, at its turn");
    }

    fn turn(&mut self, client: usize, now_us: u64, random: &mut Stream) -> Turn {
        let rest = Turn::RestUntil(now_us + REST_US);
        let Some(timetable) = &mut self.timetable else {
            return self.draw(client, now_us, random).map_or(rest, Turn::Begin);
        };
        match timetable.iter().position(|departure| departure.client == client) {
            None => rest,
            Some(next) if timetable[next].time_us > now_us => Turn::RestUntil(timetable[next].time_us),
            Some(next) => {
                let mut due = timetable.remove(next);
                let script = self.depart(due.source, (client, now_us), &mut due.random);
                script.map_or(Turn::RestUntil(now_us + 1), Turn::Begin)
            }
        }
    }

    fn read(&mut self, mode: ReadMode, _: &mut Stream) -> Box<dyn Script> {
        let seen = Rc::clone(&self.seen);
        let whose = match mode {
            ReadMode::Strict => "a strict read",
            ReadMode::After(_) => "a read after what its client had seen",
            _ => "a snapshot read",
        };
        Box::new(Look { mode, whose, seen })
    }

    fn final_reads(&mut self) -> Vec<Box<dyn Script>> {
        let seen = Rc::clone(&self.seen);
        vec![Box::new(Look {
            mode: ReadMode::Strict,
            whose: FINAL_READ,
            seen,
        })]
    }
}

/// The name of the last strict read among the sights.
pub(super) const FINAL_READ: &str = "the strict read at the end";

/// One transaction of the user.
struct Submission {
    drawn: Drawn,
    setting: Rc<Setting>,
    seen: Rc<RefCell<Seen>>,
}

impl fmt::Debug for Submission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.drawn.fmt(f)
    }
}

impl Script for Submission {
    fn function(&self) -> &'static str {
        self.drawn.name
    }

    fn steps(&self) -> &[MicroOperation] {
        &[]
    }

    fn next(&mut self, event: Event) -> Result<Next, String> {
        let (id, reply) = match event {
            Event::Begin => {
                let mut call = self.drawn.call.clone();
                self.setting.name(&mut call);
                return Ok(Next::Ask(Ask::Submit(call)));
            }
            Event::Replied { id, reply } => (id, reply),
        };
        if let Reply::Committed { output, .. } = &reply {
            self.setting.kinds.output(&self.drawn.call.thunk, output)?;
        }
        let end = reply.end();
        let id = id.expect("the one request is a submission");
        self.seen.borrow_mut().replies.insert(id, reply);
        Ok(Next::Done(Ending::of(end)))
    }
}

/// One staged transaction of the user. The result of each of its submissions is noted.
struct InStages {
    stages: StagedScript,
    setting: Rc<Setting>,
    seen: Rc<RefCell<Seen>>,
}

impl fmt::Debug for InStages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stages.fmt(f)
    }
}

impl Script for InStages {
    fn function(&self) -> &'static str {
        self.stages.function()
    }

    fn steps(&self) -> &[MicroOperation] {
        self.stages.steps()
    }

    fn next(&mut self, event: Event) -> Result<Next, String> {
        if let Event::Replied { id: Some(id), reply } = &event {
            let mut seen = self.seen.borrow_mut();
            if let (Reply::Committed { output, .. }, Some(Sent::Call(call))) = (reply, seen.submitted.get(id)) {
                self.setting.kinds.output(&call.thunk, output)?;
            }
            seen.replies.insert(*id, reply.clone());
        }
        let mut next = self.stages.next(event)?;
        if let Next::Ask(Ask::Submit(call)) = &mut next {
            self.setting.name(call);
        }
        Ok(next)
    }

    fn runs(&self) -> u32 {
        self.stages.runs()
    }
}

/// A read of everything.
struct Look {
    mode: ReadMode,
    whose: &'static str,
    seen: Rc<RefCell<Seen>>,
}

impl fmt::Debug for Look {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.whose)
    }
}

impl Script for Look {
    fn function(&self) -> &'static str {
        "read"
    }

    fn steps(&self) -> &[MicroOperation] {
        &[]
    }

    fn next(&mut self, event: Event) -> Result<Next, String> {
        let reply = match event {
            Event::Begin => {
                let (mode, query) = (self.mode, everything());
                return Ok(Next::Ask(Ask::Read { mode, query }));
            }
            Event::Replied { reply, .. } => reply,
        };
        let end = reply.end();
        if let Reply::Rows { at, answer } = reply {
            if !answer.keys.is_empty() || answer.ranges.len() != 1 {
                return Err(format!(
                    "one range was asked for, and the answer holds {} keys and {} ranges",
                    answer.keys.len(),
                    answer.ranges.len()
                ));
            }
            self.seen.borrow_mut().sights.push(Sight {
                whose: self.whose.to_owned(),
                at,
                entries: entries_of(answer),
            });
        }
        Ok(Next::Done(Ending::of(end)))
    }
}
