//! The end of a replica that is shut down: it flushes what it has evaluated, and nothing else.

use super::super::call::Caller;
use super::super::work::{Report, Work};
use super::{Driver, Effect, Input};

impl<C: Caller> Driver<C> {
    /// Begins to close the replica. From now on, give it only the inputs of its own log and worker,
    /// through [`Driver::step_closing`].
    pub fn close(&mut self, effects: &mut Vec<Effect<C>>) {
        self.end();
        self.write_out(effects);
        self.release_journal(self.node.evaluated());
        effects.push(Effect::Work(Work::Close));
    }

    /// Processes an input of a replica that closes. Returns whether there is more to wait for.
    pub fn step_closing(&mut self, input: Input<C>, effects: &mut Vec<Effect<C>>) -> bool {
        match input {
            Input::Persisted(mark) => self.durable = mark,
            Input::Report(Report::Flush { flush, behind }) => self.flush = Some((behind, flush)),
            Input::Report(Report::Closed) | Input::Failed(_) => return false,
            Input::LogFull => self.room.is_log_full = true,
            _ => {}
        }
        self.flush_behind_log(effects);
        // A flush would wait for a log that has no room.
        !self.room.is_log_full || self.flush.is_none()
    }
}
