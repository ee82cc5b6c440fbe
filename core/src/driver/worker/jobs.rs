//! What the worker reads of the schedule for its driver.

use super::Worker;
use crate::key::Key;
use crate::replica::ReplicaState;
use crate::thunk::job::Outlook;
use crate::thunk::{Agenda, Restoring, View};
use crate::time::Hlc;

impl<S: ReplicaState> Worker<S> {
    /// Tells the driver when the next job is due, if the schedule has changed since the last look.
    pub(super) fn look_at_schedule(&mut self) {
        let state = self.shared.read();
        let executor = state.executor();
        let changes = Some(executor.schedule_changes());
        if std::mem::replace(&mut self.schedule_seen, changes) == changes {
            return;
        }
        let view = executor.view(executor.applied());
        let mut outlook = Outlook::of(&view);
        // A job must not run over half of a backup. The end of the restore is no change of the
        // schedule, so the worker goes on looking.
        if outlook.next.is_some() && view.get(&Key::from(Restoring::UNFINISHED)).is_some() {
            (outlook.next, self.schedule_seen) = (None, None);
        }
        self.findings.set_outlook(outlook);
    }

    pub(super) fn agenda(&self, time: Hlc) -> Agenda {
        let state = self.shared.read();
        let executor = state.executor();
        let agenda = Agenda::before(time, state.evaluated(), &executor.view(executor.applied()));
        // After a failed read, jobs would seem to be missing. The next batch stops the replica.
        executor.unless_failed(agenda).unwrap_or_default()
    }
}
