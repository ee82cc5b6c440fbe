//! How the evaluation of a record before its turn ends.

use super::lane::Lane;
use super::{Line, Task};
use crate::executor::{Case, Computed};

impl Task<'_> {
    fn lane<'a>(&self, line: &'a mut Line) -> Option<&'a mut Lane> {
        let lane = line.lanes.get_mut(&self.group);
        lane.filter(|lane| lane.generation == self.generation)
    }

    /// Whether the schedule from which the record has read still stands.
    pub(crate) fn is_current(&self) -> bool {
        self.lane(&mut self.pipeline.line()).is_some()
    }

    /// Ends the attempt. Without a result the record waits for another group, or for its turn.
    pub(crate) fn end(&mut self, case: Option<Box<Case>>, result: Option<Computed>) {
        self.has_ended = true;
        let mut line = self.pipeline.line();
        let Some(lane) = self.lane(&mut line) else { return };
        lane.running.remove(&self.at);
        lane.schedule.leave(self.at);
        match (case, &result) {
            (Some(case), _) => line.conclude((self.group, self.at), *case, result.as_ref()),
            (None, Some(computed)) => lane.ahead.push((computed.settlement().clone(), computed.price())),
            (None, None) => {}
        }
        if let Some(computed) = result {
            line.lane(self.group).schedule.end(computed);
            line.lane(self.group).on_changed(self.at);
        }
        self.pipeline.call(&line);
    }
}

impl Drop for Task<'_> {
    fn drop(&mut self) {
        match &self.speculation {
            Some(speculation) => speculation.abandon(),
            None if self.has_ended => {}
            None => self.end(None, None),
        }
    }
}
