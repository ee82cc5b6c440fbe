//! The conversions between the released messages and the engine's.
//!
//! The released ones give the root group variants of their own, and use an empty list of tasks or
//! news as a signal.

use std::sync::Arc;

use super::messages::{Call, Done, Effect, Input, Question, Report, Work};
use crate::engine::{self, Prices, Task};
use plimsoll_core::id::GroupId;
use plimsoll_protocol::host::{self, News};
use plimsoll_protocol::{self as protocol, SyncMark};

const INTERNAL: &str = "only `internal` switches on healing and relaying";

impl<C> Input<C> {
    pub(super) fn into_engine(self) -> engine::Input<C> {
        let convert = |(caller, call): (C, Call)| (caller, call.into_engine());
        match self {
            Self::Frame { from, messages } => engine::Input::Frame {
                from,
                frame: messages.into(),
            },
            Self::Call(caller, call) => engine::Input::Call(caller, call.into_engine()),
            Self::Calls(calls) => engine::Input::Calls(calls.into_iter().map(convert).collect()),
            Self::Report(report) => engine::Input::Report(report.into_engine()),
            Self::Load(registry) => engine::Input::Load(registry),
            Self::Reachable(node) => engine::Input::Reachable(node),
            Self::Gone(node) => engine::Input::Gone(node),
            Self::PeerCode(node, hashes) => engine::Input::PeerCode(node, hashes),
            Self::Wake => engine::Input::Wake,
            Self::Persisted(mark) => engine::Input::Persisted(mark),
            Self::LogFull => engine::Input::LogFull,
            Self::LogHasRoom => engine::Input::LogHasRoom,
            Self::SyncTook(lasted) => engine::Input::SyncTook(lasted),
            Self::FlushTook(lasted) => engine::Input::FlushTook(lasted),
            Self::Failed(why) => engine::Input::Failed(why),
        }
    }
}

impl Call {
    fn into_engine(self) -> engine::Call {
        match self {
            Self::Submit { transaction, ticket } => engine::Call::Submit {
                transaction,
                ticket,
                partition: None,
            },
            Self::Read { mode, query } => engine::Call::Read { mode, query },
            Self::DryRun { mode, transaction } => engine::Call::DryRun {
                mode,
                transaction,
                client: None,
            },
            Self::Changes(query) => engine::Call::Changes(query),
            Self::Change(change) => engine::Call::Change(change),
            Self::Status(id) => engine::Call::Status(id),
            Self::End(id) => engine::Call::End(id),
            Self::Trace(id) => engine::Call::Trace(id),
            Self::Silent(known) => engine::Call::Silent(known),
            Self::Inspect => engine::Call::Inspect,
            Self::Resign => engine::Call::Resign,
            Self::Code => engine::Call::Code,
            Self::Health => engine::Call::Health,
            Self::Groups => engine::Call::Groups,
            Self::Resume(groups) => engine::Call::Resume(groups),
        }
    }
}

impl Work {
    pub(super) fn into_engine(self) -> engine::Work {
        let at_root = |task, behind| engine::Work::Tasks {
            tasks: vec![(GroupId::ROOT, task)],
            behind,
        };
        match self {
            Self::Evaluate { batch, behind } => at_root(
                Task::Evaluate {
                    batch,
                    void: Vec::new(),
                },
                behind,
            ),
            Self::AddChunk(bytes) => at_root(Task::AddChunk(bytes), SyncMark::default()),
            Self::Restore(bound) => at_root(Task::Restore(bound), SyncMark::default()),
            Self::DiscardChunks => at_root(Task::DiscardChunks, SyncMark::default()),
            Self::Dump(divergence) => at_root(Task::Quarantine(divergence), SyncMark::default()),
            Self::Groups { tasks, .. } if tasks.is_empty() => engine::Work::Resume,
            Self::Groups { tasks, behind } => {
                let tasks = tasks.into_iter().map(|(group, task)| (group, task.into())).collect();
                engine::Work::Tasks { tasks, behind }
            }
            Self::Load(registry) => engine::Work::Load(registry),
            Self::EndFlush(flushed) => engine::Work::EndFlush(flushed),
            Self::Suspect { group, between } => engine::Work::Suspect { group, between },
            Self::Close => engine::Work::Close,
            Self::Relieve => engine::Work::Relieve,
            Self::Agenda(time, groups) => engine::Work::Agenda(time, groups),
        }
    }

    fn of_engine(work: engine::Work) -> Self {
        match work {
            // The engine hands out each task of the root group by itself.
            engine::Work::Tasks { mut tasks, behind } => match tasks.pop_if(|(group, _)| *group == GroupId::ROOT) {
                Some((_, Task::Evaluate { batch, .. })) => Self::Evaluate { batch, behind },
                Some((_, Task::AddChunk(bytes))) => Self::AddChunk(bytes),
                Some((_, Task::Restore(bound))) => Self::Restore(bound),
                Some((_, Task::DiscardChunks)) => Self::DiscardChunks,
                Some((_, Task::Quarantine(divergence))) => Self::Dump(divergence),
                Some((_, other)) => unreachable!("{other:?} is no task of the root group"),
                None => {
                    let tasks = tasks
                        .into_iter()
                        .map(|(group, task)| (group, host_task(task)))
                        .collect();
                    Self::Groups { tasks, behind }
                }
            },
            // The released work cannot sync the journal, so a node under it stays unready.
            engine::Work::Resume | engine::Work::SyncJournal(_) => Self::Groups {
                tasks: Vec::new(),
                behind: SyncMark::default(),
            },
            engine::Work::Repair(..) => unreachable!("{INTERNAL}"),
            engine::Work::Load(registry) => Self::Load(registry),
            engine::Work::EndFlush(flushed) => Self::EndFlush(flushed),
            engine::Work::Suspect { group, between } => Self::Suspect { group, between },
            engine::Work::Close => Self::Close,
            engine::Work::Relieve => Self::Relieve,
            engine::Work::Agenda(time, groups) => Self::Agenda(time, groups),
        }
    }
}

fn host_task(task: Task) -> host::Task {
    match task {
        Task::Evaluate { batch, void } => host::Task::Evaluate {
            batch: Arc::unwrap_or_clone(batch),
            void,
        },
        Task::Read { id, query, live_at } if live_at.is_some() => host::Task::Read(id, query),
        Task::Read { id, query, .. } => host::Task::Fetch(id, query),
        Task::ServeChunk { to, epoch, request } => {
            host::Task::Node(protocol::Effect::ServeChunk { to, epoch, request })
        }
        Task::AddChunk(bytes) => host::Task::Node(protocol::Effect::AddChunk { bytes }),
        Task::Restore(bound) => host::Task::Node(protocol::Effect::Restore { bound }),
        Task::DiscardChunks => host::Task::Node(protocol::Effect::DiscardChunks),
        Task::Quarantine(divergence) => host::Task::Node(protocol::Effect::Quarantine(divergence)),
        Task::Receive(giver, given) => host::Task::Receive(giver, given),
        Task::Recall => host::Task::Recall,
        Task::Answer(to, records) => host::Task::Answer(to, records),
        Task::Dump { partner, boundary } => host::Task::Dump { partner, boundary },
        Task::Create => host::Task::Create,
        Task::Delete => host::Task::Delete,
    }
}

impl<C> Question<C> {
    pub(super) fn into_engine(self) -> engine::Question<C> {
        match self {
            Self::Read { at, query, caller } => engine::Question::Read { at, query, caller },
            Self::DryRun {
                at,
                transaction,
                caller,
            } => engine::Question::DryRun {
                at,
                request: transaction.into(),
                caller,
            },
            Self::Changes { search, caller } => engine::Question::Changes { search, caller },
            Self::Status { id, caller } => engine::Question::Status { id, caller },
            Self::ServeChunk { to, epoch, request } => engine::Question::ServeChunk { to, epoch, request },
            Self::Load(registry) => engine::Question::Load(registry),
            Self::GoOn => engine::Question::GoOn,
            Self::Changed => engine::Question::Changed,
            Self::Inquired(group, id, question) => engine::Question::Inquired(group, id, question),
            Self::Trial(request, trial) => engine::Question::Trial(request, trial),
            Self::Part {
                group,
                id,
                query,
                live_at,
            } => engine::Question::Part {
                group,
                id,
                query,
                live_at,
            },
        }
    }

    fn of_engine(question: engine::Question<C>) -> Self {
        match question {
            engine::Question::Read { at, query, caller } => Self::Read { at, query, caller },
            engine::Question::DryRun { at, request, caller } => Self::DryRun {
                at,
                transaction: request.transaction,
                caller,
            },
            engine::Question::Changes { search, caller } => Self::Changes { search, caller },
            engine::Question::Status { id, caller } => Self::Status { id, caller },
            engine::Question::ServeChunk { to, epoch, request } => Self::ServeChunk { to, epoch, request },
            engine::Question::Load(registry) => Self::Load(registry),
            engine::Question::GoOn => Self::GoOn,
            engine::Question::Changed => Self::Changed,
            engine::Question::Inquired(group, id, question) => Self::Inquired(group, id, question),
            engine::Question::Trial(request, trial) => Self::Trial(request, trial),
            engine::Question::Part {
                group,
                id,
                query,
                live_at,
            } => Self::Part {
                group,
                id,
                query,
                live_at,
            },
            engine::Question::Repair(_) => unreachable!("{INTERNAL}"),
        }
    }
}

impl Report {
    fn into_engine(self) -> engine::Report {
        let at_root = |input| engine::Report::of(GroupId::ROOT, News::Node(input));
        match self {
            Self::Evaluated(evaluated, prices) => {
                let news = vec![(GroupId::ROOT, News::Node(protocol::Input::Evaluated(evaluated)))];
                engine::Report::News { news, prices }
            }
            Self::ChunkTaken(taken) => at_root(protocol::Input::ChunkTaken(taken)),
            Self::Restored(bound) => at_root(protocol::Input::Restored { bound }),
            Self::ChunkRead { to, epoch, bytes } => at_root(protocol::Input::ChunkServed { to, epoch, bytes }),
            Self::Groups(news) if news.is_empty() => engine::Report::Applied,
            Self::Groups(news) => engine::Report::News {
                news,
                prices: Prices::default(),
            },
            Self::Flush { flush, behind } => engine::Report::Flush { flush, behind },
            Self::Closed => engine::Report::Closed,
            Self::Pressure(pressure) => engine::Report::Pressure(pressure),
            Self::Agenda(agenda) => engine::Report::Agenda(agenda),
            Self::Trial(request, trial) => engine::Report::Trial(request, trial),
        }
    }

    fn of_engine(report: engine::Report) -> Self {
        match report {
            // The worker and the reader report each event of the root group by itself.
            engine::Report::News { mut news, prices } => match news.pop_if(|(group, _)| *group == GroupId::ROOT) {
                Some((_, News::Node(protocol::Input::Evaluated(evaluated)))) => Self::Evaluated(evaluated, prices),
                Some((_, News::Node(protocol::Input::ChunkTaken(taken)))) => Self::ChunkTaken(taken),
                Some((_, News::Node(protocol::Input::Restored { bound }))) => Self::Restored(bound),
                Some((_, News::Node(protocol::Input::ChunkServed { to, epoch, bytes }))) => {
                    Self::ChunkRead { to, epoch, bytes }
                }
                Some((_, other)) => unreachable!("{other:?} is no event of the root group"),
                None => Self::Groups(news),
            },
            engine::Report::Applied => Self::Groups(Vec::new()),
            engine::Report::Repair(_) | engine::Report::JournalSynced(_) => unreachable!("{INTERNAL}"),
            engine::Report::Flush { flush, behind } => Self::Flush { flush, behind },
            engine::Report::Closed => Self::Closed,
            engine::Report::Pressure(pressure) => Self::Pressure(pressure),
            engine::Report::Agenda(agenda) => Self::Agenda(agenda),
            engine::Report::Trial(request, trial) => Self::Trial(request, trial),
        }
    }
}

/// Adds the effects of a step of the engine to `released`.
pub(super) fn release_effects<C, T>(
    released: &mut Vec<Effect<C>>,
    step: impl FnOnce(&mut Vec<engine::Effect<C>>) -> T,
) -> T {
    let mut effects = Vec::new();
    let result = step(&mut effects);
    // Handles need the map only for speed.
    effects.retain(|effect| !matches!(effect, engine::Effect::Remapped(_)));
    released.extend(effects.into_iter().map(|effect| match effect {
        engine::Effect::Send { to, frame } => Effect::Send {
            to,
            messages: frame.into(),
        },
        engine::Effect::Work(work) => Effect::Work(Work::of_engine(work)),
        engine::Effect::Ask(question) => Effect::Ask(Question::of_engine(question)),
        engine::Effect::Try(question) => Effect::Try(Question::of_engine(question)),
        engine::Effect::Write(write) => Effect::Write(write),
        engine::Effect::Flush(flush) => Effect::Flush(flush),
        engine::Effect::Answer(caller, answer) => Effect::Answer(caller, answer),
        engine::Effect::Halt(why) => Effect::Halt(why),
        engine::Effect::Relay(..) | engine::Effect::Remapped(_) => unreachable!("{INTERNAL}"),
    }));
    result
}

/// Adds the results of a step of the worker or the reader to `released`.
pub(super) fn release_done<C, T>(released: &mut Vec<Done<C>>, step: impl FnOnce(&mut Vec<engine::Done<C>>) -> T) -> T {
    let mut done = Vec::new();
    let result = step(&mut done);
    released.extend(done.into_iter().map(|done| match done {
        engine::Done::Report(report) => Done::Report(Report::of_engine(report)),
        engine::Done::Ask(question) => Done::Ask(Question::of_engine(question)),
        engine::Done::Answer(caller, answer) => Done::Answer(caller, answer),
        engine::Done::Cold(_) => unreachable!("{INTERNAL}"),
        engine::Done::Dump(dump) => Done::Dump(dump),
    }));
    result
}
