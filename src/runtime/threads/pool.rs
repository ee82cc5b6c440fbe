//! The threads that make dry runs and run query functions. One is always idle, so that it can take
//! over when the others turn out to be stuck.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use plimsoll_engine::engine::{Input, Question, Reader, Turn};
use plimsoll_store::hurry::tell_of_waits;

use super::event_loop::thread_of;
use super::stack::{Purpose, StackPermit, evaluating};
use super::worker::{Outlets, loud};
use crate::runtime::mail::calls::Caller;
use crate::runtime::mail::pool::{Job, Seat};
use plimsoll_engine::replica::ReplicaState;

/// Starts a thread, which starts further ones as they are needed. Only those need a permit.
pub(super) fn start<S: ReplicaState + 'static>(
    mut seat: Seat,
    reader: Reader<S, Caller>,
    outlets: Outlets,
    permit: Option<StackPermit>,
) -> std::io::Result<thread::JoinHandle<()>> {
    evaluating(thread_of(outlets.node, "dry-run")).spawn(move || {
        let _permit = permit;
        // The reader holds the replica's files open, so it is dropped before the seat.
        loud(&outlets.engine, "a reader's thread", || {
            serve(&mut seat, reader, &outlets)
        });
    })
}

/// Without another thread, calls wait for those that run.
fn start_successor<S: ReplicaState + 'static>(seat: &Seat, reader: &Reader<S, Caller>, outlets: &Outlets) {
    /// Every call tries again, so only the first failure in a row is logged.
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let started = StackPermit::take(Purpose::Progress)
        .and_then(|permit| start(seat.another(), reader.twin(), outlets.clone(), Some(permit)));
    let had_failed = HAS_FAILED.swap(started.is_err(), Ordering::Relaxed);
    if let (Err(error), false) = (started, had_failed) {
        tracing::warn!(node = %outlets.node, %error, "cannot start another thread for queries and dry runs");
    }
}

fn serve<S: ReplicaState + 'static>(seat: &mut Seat, mut reader: Reader<S, Caller>, outlets: &Outlets) {
    let (mut done, mut ended) = (Vec::new(), None);
    while let Some(Job {
        turn,
        registry,
        needs_successor,
    }) = seat.next(ended.take())
    {
        if needs_successor {
            start_successor(seat, &reader, outlets);
        }
        match turn {
            Turn::Refuse(question, refusal) => done.push(question.refused(refusal)),
            Turn::Run(run, question) => {
                ended = Some(run);
                let _told = tell_of_waits(seat.waiter(run));
                let mut questions = [Question::Load(registry), question].into_iter();
                if let Err(error) = questions.try_for_each(|question| reader.run(question, &mut done)) {
                    return drop(outlets.engine.send(Input::Failed(error.to_string())));
                }
            }
        }
        outlets.pass_on(&mut done);
    }
}
