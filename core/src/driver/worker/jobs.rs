//! What the worker reads of the schedule for its driver.

use super::Worker;
use crate::id::GroupId;
use crate::key::Key;
use crate::replica::ReplicaState;
use crate::thunk::job::Outlook;
use crate::thunk::marks::copy_of;
use crate::thunk::{Agenda, Restoring, View};
use crate::time::Hlc;

impl<S: ReplicaState> Worker<S> {
    /// Tells the driver of a database without groups when the next job is due.
    pub(super) fn look_at_schedule(&mut self) {
        if let Some(outlook) = self.new_outlook(GroupId::ROOT) {
            self.findings.set_outlook(GroupId::ROOT, outlook);
        }
    }

    /// The schedule of `group`, whose state this worker has, if it has changed since the last look.
    pub(super) fn new_outlook(&mut self, group: GroupId) -> Option<Outlook> {
        let state = self.shared.read();
        let executor = state.executor();
        let changes = Some(executor.schedule_changes());
        if std::mem::replace(&mut self.schedule_seen, changes) == changes {
            return None;
        }
        let view = executor.view(executor.applied());
        let mut outlook = Outlook::of(&view);
        let unfinished = match (Key::from(Restoring::UNFINISHED), group) {
            (key, GroupId::ROOT) => key,
            (key, _) => copy_of(group, &key),
        };
        // A job must not run over half of a backup. The end of the restore is no change of the
        // schedule, so the worker goes on looking.
        if outlook.next.is_some() && view.get(&unfinished).is_some() {
            (outlook.next, self.schedule_seen) = (None, None);
        }
        Some(outlook)
    }

    /// What is due in these groups.
    pub(super) fn agenda(&self, time: Hlc, groups: &[GroupId]) -> Agenda {
        let mut all = Agenda::default();
        for (_, state) in self.states().filter(|(group, _)| groups.contains(group)) {
            let executor = state.executor();
            let agenda = Agenda::before(time, state.evaluated(), &executor.view(executor.applied()));
            // After a failed read, jobs would seem to be missing. The next batch stops the replica.
            let Agenda { runs, expired } = executor.unless_failed(agenda).unwrap_or_default();
            all.runs.extend(runs);
            all.expired.extend(expired);
        }
        all
    }
}
