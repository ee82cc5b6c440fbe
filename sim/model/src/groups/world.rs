//! One walk: its calls, its faults, and the events between its machines.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::calls::Edited;
use plimsoll_core::groups::{GroupId, Layout, Rule};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::thunk::{Registry, Thunk};
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::{Answer, Call, Callee, Done, Effect, Input, Question, Report, Task, Work, Write};
use plimsoll_engine::executor::Checkpoint;
use plimsoll_protocol::host::News;
use plimsoll_protocol::message::Message;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{self as protocol, LogEntry, validation};

use super::calls::{Mix, Request};
use super::cast::{Cast, TICK_MS};
use super::journal::{Check, Checked, Journal};
use super::late::Placer;
use super::machine::{Client, Machine};
use crate::dice::Dice;

/// How long a healed cluster may take. A front may have to rest for two minutes.
const HEALED_WITHIN_MS: u64 = 200_000;

/// What happens at one machine.
enum Event {
    Start,
    Crash,
    Frame(NodeId, Vec<Message>),
    Input(Input<Client>),
    Write(Write),
    Flush(GroupId, Box<Checkpoint>),
    Work(Work),
    Ask(Question<Client>),
}

/// A queue of a process. It keeps its order, however long each event waits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Engine,
    Disk,
    Worker,
    Reader,
}

/// A cluster, its clients and its adversary. Times are true milliseconds.
pub(super) struct World {
    pub(super) journal: Journal,
    dice: Dice,
    layout: Arc<Layout>,
    /// The same with the late rules of all decrees that were written.
    decreed: Arc<Layout>,
    placer: Option<Placer>,
    registry: Arc<Registry>,
    machines: BTreeMap<NodeId, Machine>,
    laggard: Option<NodeId>,
    edited: Vec<NodeId>,
    now: u64,
    heals_at: u64,
    /// One in so many frames is lost, one is repeated, and one is late.
    mishaps: u64,
    /// Numbers events and calls.
    serial: u64,
    events: BTreeMap<(u64, u64), (NodeId, Event)>,
    wakes: BTreeMap<NodeId, u64>,
    /// Until when a lane is busy, and until when a link loses all frames in one direction.
    busy: BTreeMap<(NodeId, Lane), u64>,
    cuts: BTreeMap<(NodeId, NodeId), u64>,
    submitted: Vec<Transaction>,
}

/// The adversary and the clients.
impl World {
    pub(super) fn new(seed: u64, plant: &dyn Fn(&mut Layout)) -> Self {
        let mut dice = Dice(seed);
        let Cast {
            mut layout,
            machines,
            laggard,
            edited,
        } = Cast::draw(seed, &mut dice);
        let decreed = Arc::new(layout.clone());
        plant(&mut layout);
        Self {
            journal: Journal::default(),
            placer: layout.seating().map(|_| Placer::default()),
            decreed,
            layout: Arc::new(layout),
            registry: registry_with::<Mix>(),
            machines,
            laggard,
            edited,
            now: 0,
            heals_at: dice.pick(&[10_000, 20_000, 20_000, 60_000]),
            mishaps: dice.pick(&[6, 30, 1_000]),
            serial: 0,
            events: BTreeMap::new(),
            wakes: BTreeMap::new(),
            busy: BTreeMap::new(),
            cuts: BTreeMap::new(),
            submitted: Vec::new(),
            dice,
        }
    }

    pub(super) fn walk(&mut self) -> Checked {
        self.journal.count("walks");
        let nodes = Vec::from_iter(self.machines.keys().copied());
        nodes.iter().try_for_each(|node| self.on_event(*node, Event::Start))?;
        if !self.edited.is_empty() {
            return self.walk_with_edit(&nodes);
        }
        let ticks_per_fault = self.heals_at / TICK_MS / self.dice.pick(&[3, 6, 15]);
        while self.now < self.heals_at {
            self.tick(&nodes)?;
            if let Some(laggard) = self.laggard.take_if(|_| self.now > 3 * TICK_MS) {
                self.cut_off(laggard, &nodes);
            } else if self.dice.one_in(ticks_per_fault) {
                self.disturb(&nodes)?;
            }
            let (id, recent) = (self.new_id(), self.submitted.len().saturating_sub(8));
            let request = Request::draw(&mut self.dice, &self.registry, id, &self.submitted[recent..]);
            let front = self.dice.pick(self.layout.fronts());
            let request = match &mut self.placer {
                Some(placer) => placer.next(
                    &mut self.dice,
                    request,
                    self.layout.map().all().len(),
                    &self.registry,
                    id,
                ),
                None => Some(request),
            };
            request.into_iter().try_for_each(|request| self.call(front, request))?;
            if let Some(question) =
                Request::draw_question(&mut self.dice, &self.submitted[recent..], self.journal.answered)
            {
                self.call(front, question)?;
            }
        }
        self.settle(&nodes)?;
        self.journal.judge(&self.decreed, Arc::clone(&self.registry))
    }

    /// Runs transactions over both groups, with wrong code as the only fault. One wrong node must
    /// spoil no other (I-32). A wrong group must be noticed, and that must outlast restarts (I-33).
    fn walk_with_edit(&mut self, nodes: &[NodeId]) -> Checked {
        self.heals_at = 0;
        let front = self.layout.fronts()[0];
        for tick in 0..200 {
            self.tick(nodes)?;
            if tick == 190 && self.edited.len() > 1 {
                nodes.iter().for_each(|node| self.crash(*node, (self.now, self.now)));
            } else if (20..100).contains(&tick) && self.journal.open.is_empty() {
                let id = self.new_id();
                self.call(front, Request::probe(&self.registry, id))?;
            }
        }
        let host = self.machine(front).running().engine.host();
        let is_refusing = host.is_some_and(|host| host.differing().next().is_some());
        let quarantined = Vec::from_iter(
            self.nodes()
                .filter(|(_, node)| node.quarantine().is_some())
                .map(|(_, node)| node.id()),
        );
        match self.edited[..] {
            [wrong] if !is_refusing && quarantined == [wrong; 2] => self.journal.count("wrong nodes contained"),
            [_, _, _] if is_refusing => self.journal.count("wrong groups noticed"),
            _ => {
                return Check::Agreement.fail(format!(
                    "{:?} have other code; {quarantined:?} are quarantined; refusing: {is_refusing}",
                    self.edited
                ));
            }
        }
        Ok(())
    }

    /// Goes on until all calls are answered, a random front commits over all groups, and all
    /// replicas have caught up.
    fn settle(&mut self, nodes: &[NodeId]) -> Checked {
        let (probe, front) = (self.new_id(), self.dice.pick(self.layout.fronts()));
        loop {
            let is_probed = self.journal.answers.iter().any(|answer| answer.id == probe);
            let evaluated = self
                .nodes()
                .filter(|(_, node)| node.is_member())
                .map(|(_, node)| node.evaluated())
                .min();
            if self.journal.open.is_empty() && !is_probed {
                self.call(front, Request::probe(&self.registry, probe))?;
            } else if self.journal.open.is_empty() && evaluated >= Some(self.journal.horizon()) {
                return Ok(());
            }
            if self.now > self.heals_at + HEALED_WITHIN_MS {
                let open = self.journal.open.values().next();
                return Check::Progress.fail(format!("{front} is probed, and {open:?} waits"));
            }
            self.tick(nodes)?;
        }
    }

    fn disturb(&mut self, nodes: &[NodeId]) -> Checked {
        let victims = self.dice.pick(&[nodes, self.layout.fronts()]);
        let (node, longest) = (
            self.dice.pick(victims),
            self.dice.pick(&[300, 3_000, 10_000, self.heals_at]),
        );
        let until = self.heals_at.min(self.now + longest / 2 + self.dice.below(longest / 2));
        match self.dice.below(10) {
            0..3 => self.crash(node, (self.now, until)),
            3 => nodes.iter().for_each(|node| self.crash(*node, (self.now, self.now))),
            4 => {
                self.step(node, Input::Call(Client(0), Call::Resign))?;
                self.crash(node, (until.min(self.now + 10 * TICK_MS), until));
            }
            5 => {
                let busy = self
                    .busy
                    .entry((node, self.dice.pick(&[Lane::Disk, Lane::Worker])))
                    .or_default();
                *busy = until.max(*busy);
            }
            _ => {
                for other in nodes {
                    let (to, from) = ((node, *other), (*other, node));
                    let links = self
                        .dice
                        .pick(&[vec![], vec![], vec![to], vec![from], vec![to, from], vec![to, from]]);
                    self.cuts.extend(links.into_iter().map(|link| (link, until)));
                }
            }
        }
        Ok(())
    }

    /// Parts a front from the other fronts. It also parts the remaining nodes from each other, so
    /// that they cannot remove this front from their group.
    fn cut_off(&mut self, laggard: NodeId, nodes: &[NodeId]) {
        let is_front = |node| self.layout.fronts().contains(node);
        for one in nodes.iter().filter(|one| **one == laggard || !is_front(*one)) {
            for other in nodes.iter().filter(|other| is_front(*other) == is_front(one)) {
                self.cuts
                    .extend([(*one, *other), (*other, *one)].map(|link| (link, self.now + 50 * TICK_MS)));
            }
        }
    }

    fn crash(&mut self, node: NodeId, (from, until): (u64, u64)) {
        self.schedule(from, node, Event::Crash);
        self.schedule(until, node, Event::Start);
    }

    fn new_id(&mut self) -> TransactionId {
        let made_ms = crate::settings::wall().unix_millis() + self.now;
        TransactionId::from_parts(made_ms, std::array::from_fn(|_| self.dice.below(256) as u8))
    }

    fn call(&mut self, front: NodeId, request: Request) -> Checked {
        let Some(process) = &self.machines[&front].process else {
            return Ok(());
        };
        let call = match request.clone() {
            Request::Read(mode, query) => Call::Read { mode, query },
            Request::DryRun(transaction) => Call::DryRun {
                callee: Callee::Thunk,
                mode: protocol::ReadMode::Strict,
                transaction,
                client: None,
            },
            Request::Changes(query) => Call::Changes(query),
            Request::Status(id) => Call::Status(id),
            Request::Place(rule) => return self.place(front, rule),
            Request::Submit(transaction) => {
                self.submitted.push(transaction.clone());
                let ticket = process.gate.enter().expect("the gate has room for all calls of a walk");
                Call::Submit {
                    transaction,
                    ticket,
                    partition: None,
                }
            }
        };
        self.serial += 1;
        self.journal.on_call(self.serial, front, request);
        self.step(front, Input::Call(Client(self.serial), call))
    }

    fn place(&mut self, front: NodeId, rule: Rule) -> Checked {
        self.serial += 1;
        self.journal.on_call(self.serial, front, Request::Place(rule.clone()));
        let (now, client, mut effects) = (self.machines[&front].now(self.now), Client(self.serial), Vec::new());
        let engine = &mut self.machine(front).running().engine;
        engine.step(&mut (), now, Input::Call(client, Call::Place(vec![rule])), &mut effects);
        effects
            .into_iter()
            .try_for_each(|effect| self.carry_out(front, effect))?;
        self.step(front, Input::Wake)
    }

    fn has_mishap(&mut self) -> bool {
        self.now < self.heals_at && self.dice.one_in(self.mishaps)
    }

    /// The nodes of all groups in all running processes.
    fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        let engines = self
            .machines
            .values()
            .filter_map(|machine| Some(&machine.process.as_ref()?.engine));
        engines.flat_map(|engine| engine.nodes())
    }
}

/// The shell of the engines.
impl World {
    /// Begins a flush somewhere, and lets a tick pass.
    fn tick(&mut self, nodes: &[NodeId]) -> Checked {
        let node = self.dice.pick(nodes);
        let held = Vec::from_iter(self.layout.held_by(node).iter().chain([GroupId::ROOT]));
        let group = self.dice.pick(&held);
        if let Some(checkpoint) = self.machines[&node].checkpoint(group) {
            self.write_out(node)?;
            self.enqueue(node, Lane::Disk, Event::Flush(group, Box::new(checkpoint)));
        }
        for _ in 0..TICK_MS {
            while let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= self.now) {
                let (node, event) = due.remove();
                self.on_event(node, event)?;
            }
            for (node, _) in Vec::from_iter(self.wakes.extract_if(.., |_, at| *at <= self.now)) {
                self.step(node, Input::Wake)?;
            }
            self.now += 1;
        }
        Ok(())
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine {
        self.machines.get_mut(&node).expect("the layout has the node")
    }

    fn schedule(&mut self, at: u64, node: NodeId, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (node, event));
    }

    fn enqueue(&mut self, node: NodeId, lane: Lane, event: Event) {
        let longest = if self.has_mishap() { TICK_MS } else { TICK_MS / 5 };
        let busy = self.busy.entry((node, lane)).or_default();
        let at = (self.now + self.dice.below(longest)).max(*busy);
        *busy = at;
        self.schedule(at, node, event);
    }

    fn on_event(&mut self, node: NodeId, event: Event) -> Checked {
        let (machine, mut done) = (
            self.machines.get_mut(&node).expect("the layout has the node"),
            Vec::new(),
        );
        match event {
            Event::Start if machine.process.is_some() => {}
            Event::Start => {
                let registry = if self.edited.contains(&node) {
                    registry_with::<Edited>()
                } else {
                    Arc::clone(&self.registry)
                };
                machine.start(&self.layout, &registry, self.now);
                self.step(node, Input::Load(registry))?;
            }
            Event::Crash => {
                machine
                    .process
                    .take()
                    .into_iter()
                    .for_each(|_| self.journal.count("crashes"));
                self.events
                    .retain(|_, (at, event)| *at != node || matches!(event, Event::Start | Event::Frame(..)));
                self.busy.retain(|(at, _), _| *at != node);
                self.journal.open.retain(|_, (front, ..)| *front != node);
            }
            Event::Frame(from, messages) => self.step(
                node,
                Input::Frame {
                    from,
                    frame: messages.into(),
                },
            )?,
            Event::Input(input) => self.step(node, input)?,
            Event::Write(write) => {
                let input = machine.write(write).map_or(Input::Wake, Input::Persisted);
                self.enqueue(node, Lane::Engine, Event::Input(input));
            }
            Event::Flush(group, checkpoint) => {
                if checkpoint.bound() > machine.flushed(group) {
                    machine.versions.insert(group, *checkpoint);
                }
                self.write_out(node)?;
            }
            Event::Work(work) => machine
                .running()
                .worker
                .run(work, &mut done)
                .expect("memory does not fail"),
            Event::Ask(question) => machine
                .running()
                .reader
                .run(question, &mut done)
                .expect("memory does not fail"),
        }
        done.into_iter().try_for_each(|done| match done {
            Done::Report(report) => self.on_report(node, report),
            Done::Answer(client, answer) => self.carry_out(node, Effect::Answer(client, answer)),
            Done::Ask(question) => self.carry_out(node, Effect::Ask(question)),
            Done::Cold(_) => unreachable!("no read waits for a disk"),
            Done::Try(_) | Done::Panicked(_) => Ok(()),
            Done::Dump(_) if !self.edited.is_empty() => Ok(()),
            Done::Dump(dump) => Check::Agreement.fail(format!("the digest of {node} differs: {}", dump.text)),
        })
    }

    /// Passes a report on, with the bounds that are really flushed.
    fn on_report(&mut self, node: NodeId, mut report: Report) -> Checked {
        let (mut batches, mut restored) = (Vec::new(), Vec::new());
        if let Report::News { news, .. } = &mut report {
            for (group, news) in news {
                match news {
                    News::Node(protocol::Input::Evaluated(evaluated)) => batches.push((*group, evaluated)),
                    News::Node(protocol::Input::Restored { .. }) => restored.push(*group),
                    News::Forgotten(_) => self.journal.count("requests for deleted contributions"),
                    _ => {}
                }
            }
        }
        for (group, evaluated) in batches {
            evaluated.flushed = self.machines[&node].flushed(group).min(evaluated.upto);
            evaluated
                .settlements
                .iter()
                .filter(|_| self.edited.is_empty())
                .try_for_each(|result| self.journal.on_result(group, result))?;
        }
        for group in restored {
            self.journal.count("snapshots installed");
            let checkpoint = self.machines[&node]
                .checkpoint(group)
                .expect("no batch has followed the snapshot");
            self.machine(node).versions.insert(group, checkpoint);
        }
        self.enqueue(node, Lane::Engine, Event::Input(Input::Report(report)));
        Ok(())
    }

    fn step(&mut self, node: NodeId, input: Input<Client>) -> Checked {
        let (now, pace_us) = (self.machines[&node].now(self.now), self.machines[&node].pace_us);
        let Some(process) = &mut self.machine(node).process else {
            return Ok(());
        };
        let mut effects = Vec::new();
        let is_awaited = process.engine.is_in_step() && !matches!(input, Input::Wake);
        process.engine.step(&mut (), now, input, &mut effects);
        let wake_at = process.engine.wake_at().0.div_ceil(pace_us);
        // A late wake lets one step of the host take in many inputs.
        let late = if self.has_mishap() { TICK_MS } else { 0 };
        if !is_awaited {
            self.wakes.insert(node, wake_at.saturating_add(late));
        }
        effects
            .into_iter()
            .try_for_each(|effect| self.carry_out(node, effect))?;
        match self.busy.get(&(node, Lane::Disk)) > Some(&self.now) {
            true => Ok(()),
            false => self.write_out(node),
        }
    }

    fn write_out(&mut self, node: NodeId) -> Checked {
        let mut effects = Vec::new();
        self.machine(node).running().engine.write_out(&mut effects);
        effects.into_iter().try_for_each(|effect| self.carry_out(node, effect))
    }

    fn carry_out(&mut self, node: NodeId, effect: Effect<Client>) -> Checked {
        match effect {
            Effect::Send { to, frame } => self.send((node, to), frame.into()),
            Effect::Write(write) => {
                if let Write::Entries { entries, .. } = &write {
                    for entry in entries {
                        if let LogEntry::Decree(decree) = entry {
                            self.decreed = self.decreed.after(decree.seating());
                        }
                    }
                }
                self.enqueue(node, Lane::Disk, Event::Write(write));
            }
            Effect::Work(work) => {
                if let Work::Tasks { tasks, .. } = &work {
                    tasks.iter().try_for_each(|(group, task)| match task {
                        Task::Evaluate { batch, void } if *group != GroupId::ROOT => {
                            self.journal.on_batch(*group, batch, void)
                        }
                        _ => Ok(()),
                    })?;
                }
                self.enqueue(node, Lane::Worker, Event::Work(work));
            }
            Effect::Ask(question) | Effect::Try(question) => self.enqueue(node, Lane::Reader, Event::Ask(question)),
            Effect::Answer(_, Answer::Resigned) => self.journal.count("resignations"),
            Effect::Answer(Client(call), answer) => self.journal.on_answer(call, answer)?,
            Effect::Halt(why) => Check::Assertion.fail(why)?,
            // The clients of a walk choose their fronts without the map.
            Effect::Remapped(_) => {}
            Effect::Relay(..) => unreachable!("a walk does not allow relaying"),
            Effect::Flush(_) => unreachable!("versions in memory begin no flush"),
        }
        Ok(())
    }

    fn send(&mut self, (from, to): (NodeId, NodeId), messages: Vec<Message>) {
        assert_eq!(
            messages.iter().try_for_each(validation::validate),
            Ok(()),
            "{messages:?}"
        );
        if self.cuts.get(&(from, to)) > Some(&self.now) || self.has_mishap() {
            return;
        }
        for messages in std::iter::repeat_n(messages, 1 + usize::from(self.has_mishap())) {
            let longest = if self.has_mishap() {
                self.dice.pick(&[300, 10_000])
            } else {
                TICK_MS / 2
            };
            let at = self.now + 1 + self.dice.below(longest);
            self.schedule(at, to, Event::Frame(from, messages));
        }
    }
}

fn registry_with<T: Thunk>() -> Arc<Registry> {
    let mut registry = Registry::with_builtins();
    registry.register::<T>().expect("its name is free");
    Arc::new(registry)
}

/// A line for each node of each group.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(|node| node.number()));
        writeln!(f, "at {} ms, with faults until {} ms:", self.now, self.heals_at)?;
        self.nodes().try_for_each(|(group, node)| {
            let (members, seated) = (
                numbers(&node.membership().members),
                numbers(&node.membership().coordinators),
            );
            writeln!(f, "  {group} of {members:?}, led by {seated:?}: {node:?}")
        })
    }
}
