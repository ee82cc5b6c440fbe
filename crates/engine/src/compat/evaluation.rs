//! The released methods of the worker and the reader that take or return released messages.

use std::sync::Arc;

use super::convert::release_done;
use super::messages::{Done, Question, Work};
use crate::engine::{Caller, Pipeline, Reader, RunReader, RunWorker, Worker};
use crate::replica::ReplicaState;
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::GroupId;
use plimsoll_store::StoreError;

impl<S: ReplicaState> Worker<S> {
    /// Carries out one task, and adds the results to `done`. Pass the results on, and then call
    /// [`Worker::follow_up`].
    ///
    /// # Errors
    ///
    /// The store has failed. Stop the replica.
    pub fn step<C>(&mut self, work: Work, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        release_done(done, |done| self.run(work.into_engine(), done))
    }

    /// Does the work that can wait until the driver knows of the last step. It begins a flush if
    /// one is due, and lets the reader check its watches.
    pub fn follow_up<C>(&mut self, done: &mut Vec<Done<C>>) {
        release_done(done, |done| self.run_deferred(done));
    }

    /// Simulates that the first record of a batch takes long: the worker is at this record until it
    /// gets the batch. Returns `false` if the record is not to be evaluated, or if a helper
    /// evaluates or has evaluated it. For simulators.
    pub fn hold(&self, batch: &Arc<Batch>) -> bool {
        self.hold_in(GroupId::ROOT, batch)
    }
}

impl<S: ReplicaState, C: Caller> Reader<S, C> {
    /// Answers one question, and adds the results to `done`.
    ///
    /// # Errors
    ///
    /// The store has failed. Stop the replica.
    pub fn step(&mut self, question: Question<C>, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        release_done(done, |done| self.run(question.into_engine(), done))
    }
}

impl Pipeline {
    /// Adds a batch of the root group that the driver hands out.
    pub fn push(&self, batch: Arc<Batch>) {
        self.hand_out(GroupId::ROOT, batch, &[]);
    }
}
