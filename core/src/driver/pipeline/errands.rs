//! The pipeline of a process with groups. Their batches do not pass through it: while thunks are
//! costly, the worker hands out those that can run at once, takes part, and waits for all of them.

use std::collections::{BTreeSet, VecDeque};

use super::super::sync::MutexGuard;
use super::{Line, Pipeline};
use crate::executor::Errand;
use crate::handoff::Reach;
use crate::id::GroupId;
use crate::thunk::Effects;
use crate::time::{Hlc, Timestamp};

/// One round of errands.
#[derive(Debug, Default)]
pub(super) struct Errands {
    waiting: VecDeque<Errand>,
    running: BTreeSet<Timestamp>,
    done: Vec<(Timestamp, Effects)>,
    /// What these have touched, which bounds the bytes that they hold.
    cost: u64,
}

impl Pipeline {
    /// The worker runs the thunk of a record in a group, among others up to `upto`.
    pub(in crate::driver) fn begin_in(&self, group: GroupId, at: Timestamp, upto: Hlc) {
        self.notes().begin_record((at, group), upto);
        let mut line = self.line();
        (line.turn, line.evaluated) = (Some(at), line.evaluated + 1);
    }

    /// The worker is about to report what these groups have evaluated.
    pub(in crate::driver) fn end_groups(&self, evaluated: impl Iterator<Item = (GroupId, Reach)>) {
        self.line().turn = None;
        self.notes().end_groups(evaluated);
    }

    /// Whether records from `first` on are worth handing out. After a crash each runs alone, so
    /// that the crash marker names it.
    pub(in crate::driver) fn wants_errands(&self, first: Timestamp) -> bool {
        let line = self.line();
        let is_wanted = line.is_costly && line.idle > 0;
        drop(line);
        is_wanted && !self.notes().is_careful_at(first.hlc)
    }

    /// Runs errands of a group together with the helpers. No record here lies above `upto`.
    pub(in crate::driver) fn share(
        &self,
        group: GroupId,
        errands: Vec<Errand>,
        upto: Hlc,
    ) -> Vec<(Timestamp, Effects)> {
        let Some(last) = errands.iter().map(|errand| errand.at).max() else {
            return Vec::new();
        };
        self.notes().begin_record((last, group), upto);
        let mut line = self.line();
        (line.errands.waiting, line.errands.cost) = (errands.into(), 0);
        self.changed.notify_all();
        line = self.run_errands(line, true);
        while let Some(running) = line.errands.running.first().copied() {
            line.turn = Some(running);
            line = self.wait(line);
        }
        std::mem::take(&mut line.errands.done)
    }

    /// Runs errands until none waits.
    pub(super) fn run_errands<'a>(&'a self, mut line: MutexGuard<'a, Line>, is_worker: bool) -> MutexGuard<'a, Line> {
        while let Some(errand) = line.errands.waiting.pop_front() {
            line.errands.running.insert(errand.at);
            if is_worker {
                (line.turn, line.evaluated) = (Some(errand.at), line.evaluated + 1);
            }
            drop(line);
            let effects = errand.run();
            line = self.line();
            line.errands.running.remove(&errand.at);
            line.errands.cost += effects.as_ref().map_or(0, |effects| effects.cost);
            if line.errands.cost >= line.budget.ahead_bytes() as u64 {
                line.errands.waiting.clear();
            }
            line.errands.done.extend(effects.map(|effects| (errand.at, effects)));
            if line.errands.waiting.is_empty() && !is_worker {
                self.changed.notify_all();
            }
        }
        line
    }
}
