//! The turn of one record at the worker: everything below it is applied, and its result is next.
//!
//! [`Decision`] says what happens to the record. This module acts on that: it takes a result that a
//! helper has computed ahead, writes the crash marker, runs the thunk, or lets the record wait.

use std::sync::Arc;

use super::{held, helper};
use crate::engine::state::shared::Shared;
use crate::engine::state::speculation::Speculation;
use crate::executor::{BatchRun, Case, Computed, Decision, Journal, Release, Source, Turn, lacking};
use crate::replica::ReplicaState;
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::{Effects, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::History;

/// Why a record has no result in its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stall {
    Waits(Wait),
    /// It needs the contribution of another group, whose arrival wakes the worker.
    AwaitsPartners,
    /// A read has met a damaged block, which must be repaired first.
    Damaged,
    /// Evaluation stops before it, because it is a poison transaction or its thunk is not
    /// registered. The batch has been cut short there.
    Stopped,
}

/// What a record needs from other replicas of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// The result of another build.
    Result(Build),
    /// A majority that has its result.
    Majority,
}

/// The result of the next record of a batch up to `upto`. With a result, `run` has moved past the
/// record. While a helper evaluates the record, the worker does the work of a helper.
#[inline]
pub(super) fn next_of<S: ReplicaState>(
    shared: &Shared<S>,
    run: &mut BatchRun<'_>,
    upto: Hlc,
) -> Result<Computed, Stall> {
    let (group, pipeline) = (shared.id, shared.pipeline());
    let at = run.upcoming().expect("a record is in turn");
    assert!(at.hlc <= upto, "{at} lies within its batch, which ends at {upto}");

    // The root group can decide at once. Any other group does so within its attempt, because only
    // the id's home knows whether the record repeats an earlier one.
    if group == GroupId::ROOT {
        begin_in_root(shared, run, upto)?;
    }

    let (speculation, case) = loop {
        match pipeline.come_to(group, at, run) {
            (Turn::Open, speculation, case) => break (speculation, case),
            (Turn::Evaluated(computed), ..) => {
                run.pass();
                return Ok(*computed);
            }
            // Running the thunk a second time would only compete with that helper.
            (Turn::Running, ..) => {
                while let Some(task) = pipeline.await_turn(group, at) {
                    pipeline.notes().begin_ahead(task.upto);
                    helper::evaluate(shared, task, || {});
                }
            }
        }
    };

    let turn = InTurn {
        shared,
        at,
        upto,
        speculation,
    };
    match case {
        None => turn.evaluate_alone(run),
        Some(case) => turn.attempt_with_partners(run, case),
    }
}

/// Writes the crash marker for the root group's next record, unless the record cannot run now.
#[inline]
fn begin_in_root<S: ReplicaState>(shared: &Shared<S>, run: &mut BatchRun<'_>, upto: Hlc) -> Result<(), Stall> {
    let pipeline = shared.pipeline();
    let journal = pipeline.journal();
    let state = shared.read();
    let executor = state.executor();
    let at = run.upcoming().expect("a record is in turn");
    let transaction = &run.upcoming_record().expect("a record is in turn").transaction;
    let release = pipeline.release_of(GroupId::ROOT, at, transaction);

    // The usual record cannot wait, so it is decided only once, by the thread that evaluates it.
    let may_wait = release == Release::AfterMajority || executor.registry().foreign(transaction).is_some();
    let mut is_held = false;
    if may_wait {
        match executor.decide(at, transaction, journal, release) {
            // The look-up of the id has failed, so the record may be settled after all. Whoever
            // evaluates or holds it meets the damage too, and has it repaired.
            Decision::Awaited(_) if executor.versions().failure().is_some() => {
                is_held = release == Release::AfterMajority;
            }
            Decision::Awaited(build) => return Err(Stall::Waits(Wait::Result(build))),
            Decision::Held(Source::Thunk) => {
                if let Some(thunk) = lacking(executor.registry(), transaction) {
                    run.block(at, thunk);
                    return Err(Stall::Stopped);
                }
                is_held = true;
            }
            Decision::Held(Source::Journal(_) | Source::StandIn) => is_held = true,
            Decision::Settled(_) | Decision::Discarded(_) | Decision::Ready(_) => {}
        }
    }

    // Only the root group's node hands out a poison transaction (I-31). One that has crashed
    // another build does not run here, so it stops nothing.
    let mut notes = pipeline.notes();
    let is_own = |poison: &Timestamp| {
        run.transaction_at(*poison)
            .is_some_and(|one| executor.registry().foreign(one).is_none())
    };
    let poison = notes.deadly().find(is_own);
    if poison.is_some_and(|poison| run.stop_before(poison)) {
        return Err(Stall::Stopped);
    }
    if is_held {
        return Err(Stall::Waits(Wait::Majority));
    }
    notes.spare_if(at, || {
        let transaction = run.transaction_at(at).expect("it is the next record");
        transaction.header.build.is_some() && executor.decide(at, transaction, journal, release).has_result()
    });
    notes.begin_record((at, GroupId::ROOT), upto);
    Ok(())
}

/// A record that the worker evaluates itself.
struct InTurn<'a, S> {
    shared: &'a Shared<S>,
    at: Timestamp,
    /// The bound of its batch.
    upto: Hlc,
    /// A helper's run of its thunk over an earlier state.
    speculation: Option<Arc<Speculation>>,
}

impl<S: ReplicaState> InTurn<'_, S> {
    /// Evaluates a record of a database without groups.
    #[inline]
    fn evaluate_alone(&self, run: &mut BatchRun<'_>) -> Result<Computed, Stall> {
        let state = self.shared.read();
        let computed = state.executor().compute_unless(run, |view| self.adopt(view));
        self.abandon_speculation();
        match computed {
            Some(computed) => Ok(computed),
            // After a failed read the record keeps its turn. A missing thunk ends the batch.
            None if run.upcoming().is_some() => Err(Stall::Damaged),
            None => Err(Stall::Stopped),
        }
    }

    /// Makes the group's contribution, and evaluates the record if those of its partners are there.
    fn attempt_with_partners(&self, run: &mut BatchRun<'_>, mut case: Box<Case>) -> Result<Computed, Stall> {
        let Self { shared, at, upto, .. } = *self;
        let (group, pipeline) = (shared.id, shared.pipeline());
        let state = shared.read();
        let executor = state.executor();
        executor.fetch_ahead(run);
        let transaction = &run.upcoming_record().expect("a record is in turn").transaction;
        let own = executor.view(case.reads_at());
        // A speculation has seen the rows of this group alone.
        let may_adopt = self.speculation.is_some() && case.is_local();

        let mut stall = Stall::AwaitsPartners;
        case.look_up(transaction, executor);
        let result = case.attempt(transaction, &own, |view| {
            let journal = pipeline.journal();
            let release = pipeline.release_of(group, at, transaction);
            let decision = match executor.decide_after_id(at, transaction, journal, release) {
                Decision::Awaited(build) => {
                    stall = Stall::Waits(Wait::Result(build));
                    return None;
                }
                Decision::Held(source) => {
                    // Only this attempt can ask other groups for the rows that the thunk fetches,
                    // so the thunk runs now although its result has to wait.
                    if let Source::Thunk | Source::StandIn = source {
                        let effects = held::run(shared, executor, (at, transaction), upto, view)?;
                        journal.adopt([(at, Journal::result_of(&effects))]);
                    }
                    stall = Stall::Waits(Wait::Majority);
                    return None;
                }
                decision => decision,
            };
            // The crash marker comes before the thunk, so that the next process can tell which
            // record has ended this one.
            let mut notes = pipeline.notes();
            notes.spare_if(at, || decision.has_result());
            notes.begin_record((at, group), upto);
            drop(notes);
            let speculated = || if may_adopt { self.adopt(&own) } else { None };
            let effects = executor.effects(decision, (at, transaction), journal, view, speculated);
            Some(effects.expect("a group stops before a record whose code is not declared"))
        });

        // The attempt may have read a damaged block, so no partner must get its contribution.
        let Ok(result) = executor.unless_failed(result) else {
            return Err(Stall::Damaged);
        };
        let Some(computed) = result else {
            // The speculation stays for the next attempt.
            pipeline.conclude((group, at), *case, Err(self.speculation.clone()));
            return Err(stall);
        };
        pipeline.conclude((group, at), *case, Ok(&computed));
        run.pass();
        self.abandon_speculation();
        Ok(computed)
    }

    /// The effects of the speculation, if all that it has read is still so in `view`.
    #[inline]
    fn adopt(&self, view: &dyn View) -> Option<Effects> {
        let adopted = self.speculation.as_ref()?.adopt(self.at, view);
        self.shared.pipeline().judge(self.shared.id, adopted.is_some());
        adopted
    }

    /// Stops a helper that still speculates, since the id alone may have decided the outcome.
    #[inline]
    fn abandon_speculation(&self) {
        if let Some(speculation) = &self.speculation {
            speculation.abandon();
        }
    }
}
