//! The reader of a replica: it answers questions about the replica's state while the worker
//! evaluates.
//!
//! It answers reads, dry runs, questions for the status of transactions, and watches, and it reads
//! pieces of snapshots for other nodes. It does one thing after the other, and splits long reads
//! into slices, between which other questions have their turn. It changes only its own notes about
//! these reads and watches.

use std::sync::Arc;

use super::call::{Answer, Caller, Tried};
use super::inquiry::Inquiries;
use super::ledger::{AnswerLedger, HeldBytes};
use super::pages::{Pages, part_of, refused};
use super::pieces::Pieces;
use super::scrub::Scrub;
use super::share::ClientShare;
use super::shared::Shared;
use super::snapshot::Snapshot;
use super::upkeep::{Help, Outcome as Upkept, ReaderChore};
use super::watches::{Course, Watches};
use super::work::{Done, Question, Report};
use super::worker::Worker;
use crate::executor::{Changes, DryRun, Pager, Place, SnapshotError};
use crate::id::NodeId;
use crate::limits::ENTRY_BYTES;
use crate::protocol::host::News;
use crate::protocol::{Refusal, Reply};
use crate::replica::ReplicaState;
use crate::store::StoreError;
use crate::thunk::Registry;
use crate::time::Hlc;
use crate::transaction::Outcome;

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
        Self {
            shared: worker.shared(),
            registry: Arc::default(),
            watches: Watches::default(),
            pages: Pages::default(),
            inquiries: Inquiries::default(),
            node: worker.node,
            pieces: Pieces::default(),
            scrub: Scrub::default(),
        }
    }

    /// Answers one question, and adds the results to `done`.
    ///
    /// # Errors
    ///
    /// The store has failed. Stop the replica.
    pub fn step(&mut self, question: Question<C>, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        let will_go_on = self.has_begun() && !matches!(question, Question::GoOn);
        match question {
            Question::Read { at, query, caller } => {
                let read = self.pages.begin(&self.shared, at, query, caller);
                done.extend(read.map(|(caller, answer)| Done::Answer(caller, answer)));
            }
            Question::GoOn => {
                let read = self.pages.go_on(&self.shared);
                done.extend(read.map(|(caller, answer)| Done::Answer(caller, answer)));
                done.extend(self.inquiries.go_on(&self.shared).map(Done::Report));
            }
            Question::Inquired(group, id, question) => {
                let begun = self.inquiries.begin(&self.shared, (group, id), &question);
                done.extend(self.shared.pipeline().upkeep.excuse(begun)?.flatten().map(Done::Report));
            }
            Question::Part {
                group,
                id,
                query,
                live_at,
            } => {
                let part = part_of(&self.shared, (group, id.at), &query, Pager::of_groups(&query, live_at));
                done.extend(part.map(|part| Done::Report(Report::Groups(vec![(group, News::Found(id, part))]))));
            }
            Question::Trial(request, mut trial) => {
                trial.run(&self.registry, &self.shared);
                done.push(Done::Report(Report::Trial(request, trial)));
            }
            // The caller's time is up, and it would not receive the answer.
            Question::DryRun { caller, .. } if caller.is_gone() => {}
            Question::DryRun {
                at,
                transaction,
                caller,
            } => {
                let tried = Snapshot::new(&self.shared, at).dry_run(&self.registry, &transaction);
                let answer = dry_run_answer(self.shared.answers(), caller.share(), tried.map(|tried| (at, tried)));
                done.push(Done::Answer(caller, answer));
            }
            Question::Changes { search, caller } => {
                self.shared.want_news();
                let course = self.watches.seek(&*self.shared, search, caller);
                done.extend(course.map(|course| self.pass_on(course)));
                self.end_watching();
            }
            Question::Changed => {
                self.do_chores(done);
                self.shared.take_news();
                let courses = self.watches.on_evaluated(&*self.shared);
                done.extend(courses.into_iter().map(|course| self.pass_on(course)));
                self.end_watching();
            }
            Question::Status { id, caller } => {
                let status = self.shared.pipeline().upkeep.excuse(self.shared.status(id))?;
                let refusal = Answer::Reply(Reply::Refused(Refusal::Behind { node: self.node }));
                done.push(Done::Answer(caller, status.map_or(refusal, Answer::Status)));
            }
            Question::ServeChunk { to, epoch, request } => {
                for bytes in self.pieces.serve(&self.shared, to, request)? {
                    done.push(Done::Report(Report::ChunkRead { to, epoch, bytes }));
                }
            }
            Question::Load(registry) => self.registry = registry,
        }
        if self.has_begun() && !will_go_on {
            done.push(Done::Ask(Question::GoOn));
        }
        done.extend(
            self.shared
                .pipeline()
                .upkeep
                .is_alarmed()
                .then_some(Done::Report(Report::NUDGE)),
        );
        Ok(())
    }

    fn do_chores(&mut self, done: &mut Vec<Done<C>>) {
        let upkeep = &self.shared.pipeline().upkeep;
        for chore in upkeep.for_reader.take() {
            upkeep.for_driver.put(match chore {
                ReaderChore::Serve {
                    to,
                    group,
                    fetch,
                    upto,
                    bytes_max,
                } => {
                    let piece = upkeep
                        .archive()
                        .and_then(|archive| archive.piece((group, &fetch), upto, bytes_max));
                    Upkept::Say(to, group, Help::Records(fetch, piece))
                }
                ReaderChore::Scrub { anew } => {
                    let (bytes, is_complete) = self.scrub.step(&self.shared, anew);
                    Upkept::Scrubbed { bytes, is_complete }
                }
            });
            done.push(Done::Report(Report::NUDGE));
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
pub(super) fn watch_answer(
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
pub(super) fn dry_run_answer(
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
fn bytes_of(run: &DryRun) -> usize {
    let writes = run.writes.iter().map(|(key, value)| {
        let value = value.as_ref().map_or(0, |value| value.as_bytes().len());
        ENTRY_BYTES + key.as_bytes().len() + value
    });
    let output = match &run.outcome {
        Outcome::Committed(output) => output.as_bytes().len(),
        Outcome::Aborted(_) => 0,
    };
    let found = run.found.keys().map(|key| ENTRY_BYTES + key.as_bytes().len());
    ENTRY_BYTES + output + writes.sum::<usize>() + found.sum::<usize>()
}
