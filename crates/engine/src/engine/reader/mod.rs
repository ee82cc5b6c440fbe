//! The reader of a replica: it answers questions about the replica's state while the worker
//! evaluates.
//!
//! It answers reads, dry runs, questions for the status of transactions, and watches, and it reads
//! pieces of snapshots for other nodes. It does one thing after the other, and splits long reads
//! into slices, between which other questions have their turn. It changes only its own notes about
//! these reads and watches.

pub(super) mod inquiry;
pub(super) mod local;
mod pages;
mod scrub;
#[cfg(test)]
mod tests;
pub(super) mod watches;

use std::sync::Arc;

use super::call::{Answer, Caller, DryRunResult, Tried};
use super::messages::{DiskRead, Done, Panic, Question, RepairEvent, Report};
use super::quota::ledger::{AnswerLedger, HeldBytes};
use super::quota::share::ClientShare;
use super::state::captures::RecentCalls;
use super::state::pages::{part_of, refused};
use super::state::pieces::Pieces;
use super::state::shared::Shared;
use super::state::snapshot::Snapshot;
use super::worker::Worker;
use crate::executor::{Changes, Pager, Place, SnapshotError};
use crate::replica::ReplicaState;
use inquiry::Inquiries;
use pages::Pages;
use plimsoll_core::capture::{CaptureRequest, CaptureResponse};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::limits::ENTRY_BYTES;
use plimsoll_core::thunk::{Registry, running};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Outcome;
use plimsoll_protocol::host::News;
use plimsoll_protocol::{Input, Refusal, Reply};
use plimsoll_store::StoreError;
use scrub::Scrub;
use watches::{Course, Watches};

/// Reads the evaluated state of a replica.
#[derive(Debug)]
pub struct Reader<S, C> {
    shared: Arc<Shared<S>>,
    registry: Arc<Registry>,
    watches: Watches<C>,
    pages: Pages<C>,
    inquiries: Inquiries,
    node: NodeId,
    pieces: Pieces,
    scrub: Scrub,
}

impl<S: ReplicaState, C: Caller> Reader<S, C> {
    /// A reader beside this worker. There may be a second reader for dry runs. Watches belong to
    /// the first one.
    pub fn beside(worker: &Worker<S>) -> Self {
        Self::of(worker.node, worker.shared(), false)
    }

    fn of(node: NodeId, shared: Arc<Shared<S>>, may_wait: bool) -> Self {
        Self {
            shared,
            registry: Arc::default(),
            watches: Watches::default(),
            pages: Pages::new(may_wait),
            inquiries: Inquiries::default(),
            node,
            pieces: Pieces::default(),
            scrub: Scrub::default(),
        }
    }

    /// Another reader of the same replica, for one more thread, which may wait for the disk.
    #[must_use]
    pub fn twin(&self) -> Self {
        Self::of(self.node, Arc::clone(&self.shared), true)
    }

    /// Answers one question, and adds the results to `done`.
    ///
    /// # Errors
    ///
    /// The store has failed. Stop the replica.
    pub fn run(&mut self, question: Question<C>, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        let will_go_on = self.has_begun() && !matches!(question, Question::GoOn);
        match question {
            Question::Read { at, query, caller } => {
                let read = self.pages.begin(&self.shared, at, query, caller);
                done.extend(read);
            }
            Question::GoOn => {
                let read = self.pages.go_on(&self.shared);
                done.extend(read);
                done.extend(self.inquiries.go_on(&self.shared).map(Done::Report));
            }
            Question::Inquired(group, id, question) => {
                let begun = self.inquiries.begin(&self.shared, (group, id), &question);
                done.extend(self.shared.pipeline().damage.excuse(begun)?.flatten().map(Done::Report));
            }
            Question::Part {
                group,
                id,
                query,
                live_at,
            } => {
                let read = || part_of(&self.shared, (group, id.at), &query, Pager::of_groups(&query, live_at));
                done.extend(match self.shared.pipeline().unless_cold(!self.pages.may_wait, read) {
                    Some(part) => part.map(|part| Done::Report(Report::of(group, News::Found(id, part)))),
                    None => Some(Done::Cold(Question::Part {
                        group,
                        id,
                        query,
                        live_at,
                    })),
                });
            }
            Question::Trial(request, mut trial) => {
                trial.run((self.node, &self.registry), &self.shared);
                done.push(Done::Report(Report::Trial(request, trial)));
            }
            // The caller's time is up, and it would not receive the answer.
            Question::DryRun { caller, .. } if caller.is_gone() => {}
            Question::DryRun { at, request, caller } => {
                let tried = Snapshot::new(&self.shared, at).dry_run((self.node, &self.registry), &request);
                let answer = |tried| dry_run_answer(self.shared.answers(), caller.share(), tried);
                let answer = match tried {
                    Ok(Ok(tried)) => answer(Ok((at, tried))),
                    Ok(Err(refusal)) => Answer::Reply(Reply::Refused(refusal)),
                    Err(error) => answer(Err(error)),
                };
                done.push(Done::Answer(caller, answer));
            }
            Question::Changes { search, caller } => {
                self.shared.want_news();
                let course = self.watches.seek(&*self.shared, search, caller);
                done.extend(course.map(|course| self.pass_on(course)));
                self.end_watching();
            }
            Question::AnnounceWatch { caller } => {
                watches::keep_changes(&self.shared);
                done.push(Done::Answer(caller, Answer::WatchAnnounced));
            }
            Question::Changed => {
                self.shared.take_news();
                let courses = self.watches.on_evaluated(&*self.shared);
                done.extend(courses.into_iter().map(|course| self.pass_on(course)));
                self.end_watching();
            }
            Question::Status { id, caller } => {
                let status = self.shared.pipeline().damage.excuse(self.shared.status(id))?;
                let refusal = Answer::Reply(Reply::Refused(Refusal::Behind { node: self.node }));
                done.push(Done::Answer(caller, status.map_or(refusal, Answer::Status)));
            }
            Question::ServeChunk { to, epoch, request } => {
                for bytes in self.pieces.serve(&self.shared, to, request)? {
                    let served = News::Node(Input::ChunkServed { to, epoch, bytes });
                    done.push(Done::Report(Report::of(GroupId::ROOT, served)));
                }
            }
            Question::Repair(read) => done.push(Done::Report(Report::repair(self.read_disk(read.0)))),
            Question::Capture { caller, .. } if caller.is_gone() => {}
            Question::Capture { request, caller } => {
                let response = self.answer_about_calls(&self.registry, &request);
                done.push(Done::Answer(caller, Answer::Captured(Box::new(response))));
            }
            Question::Panic(call) => {
                // A dry run on this thread may have left one.
                running::take_panic_location();
                let capture = self.recent_calls(&self.registry).capture(call.timestamp);
                done.push(Done::Panicked(Box::new(Panic {
                    call: *call,
                    location: running::take_panic_location(),
                    capture,
                })));
            }
            Question::Load(registry) => self.registry = registry,
        }
        if self.has_begun() && !will_go_on {
            done.push(Done::Ask(Question::GoOn));
        }
        if self.shared.pipeline().damage.is_alarmed() {
            done.push(Done::Report(Report::repair(RepairEvent::DamageFound)));
        }
        Ok(())
    }

    /// Answers a [cold](Done::Cold) question to its end, with a twin.
    ///
    /// # Errors
    ///
    /// The same as for [`run`](Self::run).
    pub fn run_cold(&self, question: Question<C>, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        let mut twin = self.twin();
        twin.run(question, done)?;
        while let Some(next) = done.iter().position(|one| matches!(one, Done::Ask(Question::GoOn))) {
            done.remove(next);
            twin.run(Question::GoOn, done)?;
        }
        Ok(())
    }

    /// Answers a [`Question::Capture`] with the code in `registry`.
    pub fn answer_about_calls(&self, registry: &Registry, request: &CaptureRequest) -> CaptureResponse {
        self.recent_calls(registry).answer(request)
    }

    fn recent_calls<'a>(&'a self, registry: &'a Registry) -> RecentCalls<'a, S> {
        let root = &self.shared;
        RecentCalls { root, registry }
    }

    fn read_disk(&mut self, read: DiskRead) -> RepairEvent {
        match read {
            DiskRead::Records(group, request) => {
                let archive = self.shared.pipeline().damage.archive();
                let piece = archive.and_then(|archive| archive.piece(group, &request.fetch, request.settled_upto));
                RepairEvent::RecordsRead(group, request, piece)
            }
            DiskRead::Scrub { restart } => {
                let (bytes, is_complete) = self.scrub.step(&self.shared, restart);
                RepairEvent::Scrubbed { bytes, is_complete }
            }
        }
    }

    fn has_begun(&self) -> bool {
        self.pages.are_begun() || self.inquiries.are_begun()
    }

    /// Converts the result of a watch.
    fn pass_on(&self, course: Course<C>) -> Done<C> {
        match course {
            Course::Later(caller, search) => Done::Ask(Question::Changes { search, caller }),
            Course::Answer(caller, after, changes) => {
                let answer = watch_answer(self.shared.answers(), caller.share(), after, changes);
                Done::Answer(caller, answer)
            }
        }
    }

    fn end_watching(&self) {
        if !self.watches.is_any_waiting() {
            self.shared.want_no_news();
        }
    }
}

/// The answer to a watch that has seen everything up to `after`. If there is no room for its
/// changes, the caller gets none, and asks again.
pub(crate) fn watch_answer(
    answers: &Arc<AnswerLedger>,
    share: Option<&Arc<ClientShare>>,
    after: Place,
    changes: Result<Changes, SnapshotError>,
) -> Answer {
    let found = changes.as_ref().map_or(&[][..], |found| &found.changes);
    let bytes = found.iter().map(|change| ENTRY_BYTES + change.bytes()).sum();
    match bytes > answers.room(share) {
        true => Answer::Changes(Ok(Changes::none(after)), HeldBytes::default()),
        false => Answer::Changes(changes, answers.hold(share, bytes)),
    }
}

/// The answer to a dry run, or a refusal if there is no room for it.
pub(crate) fn dry_run_answer(
    answers: &Arc<AnswerLedger>,
    share: Option<&Arc<ClientShare>>,
    tried: Result<(Hlc, Tried), SnapshotError>,
) -> Answer {
    let bytes = match &tried {
        Ok((_, Some(run))) => bytes_of(run),
        _ => 0,
    };
    match bytes > answers.room(share) {
        true => refused(answers),
        false => Answer::Tried(tried, answers.hold(share, bytes)),
    }
}

/// The bytes of a dry run's result.
fn bytes_of(result: &DryRunResult) -> usize {
    let found = result.found().keys().map(|key| ENTRY_BYTES + key.as_bytes().len());
    let returned = match result {
        DryRunResult::Thunk(run) => {
            let writes = run.writes.iter().map(|(key, value)| {
                let value = value.as_ref().map_or(0, |value| value.as_bytes().len());
                ENTRY_BYTES + key.as_bytes().len() + value
            });
            let output = match &run.outcome {
                Outcome::Committed(output) => output.as_bytes().len(),
                Outcome::Aborted(_) => 0,
            };
            output + writes.sum::<usize>()
        }
        DryRunResult::Query(run) => run.result.as_ref().map_or(0, |output| output.as_bytes().len()),
    };
    ENTRY_BYTES + returned + found.sum::<usize>()
}
