//! The engine's part in reads, dry runs and watches. The host chooses their snapshots, and the
//! [reader](super::reader) reads the rows.

pub(crate) mod inquiries;
pub(crate) mod listeners;
pub(crate) mod publication;
pub(crate) mod trials;

use std::sync::Arc;

use super::call::{Answer, Callee, Caller, Page};
use super::callers::Waiting;
use super::context::Context;
use super::messages::{Effect, Question};
use super::quota::ledger::{AnswerLedger, HeldBytes};
use super::state::dry_run::DryRunRequest;
use super::state::pages::{merged, refused};
use super::state::published::Published;
use crate::executor::{self, SnapshotError};
use inquiries::GroupInquiries;
use listeners::Listeners;
use plimsoll_core::groups::Unread;
use plimsoll_core::query::{PageEnd, Query, ReadMode};
use plimsoll_core::record::stamp;
use plimsoll_core::role::Client;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::host::Gathered;
use publication::Publication;
use trials::{Asker, Ended, Trials};

#[derive(Debug)]
pub(crate) struct Reads<C> {
    pub(crate) publication: Publication,
    pub(crate) trials: Trials<C>,
    pub(crate) inquiries: GroupInquiries<C>,
    pub(crate) listeners: Listeners<C>,
}

/// What to run for an admitted dry run or query, once it has a snapshot.
pub(crate) fn dry_run_request(
    cx: &Context,
    mode: ReadMode,
    callee: Callee,
    mut transaction: Transaction,
    client: Option<Arc<Client>>,
) -> DryRunRequest {
    stamp(&mut transaction, cx.level());
    let last_switch = cx.active.as_ref().map(|active| active.switches);
    DryRunRequest {
        callee,
        transaction,
        client,
        reads_before_switch: last_switch.filter(|_| matches!(mode, ReadMode::At(_))),
    }
}

impl<C: Caller> Reads<C> {
    pub(crate) fn new() -> Self {
        Self {
            publication: Publication::new(Published::new()),
            trials: Trials::new(),
            inquiries: GroupInquiries::default(),
            listeners: Listeners::default(),
        }
    }

    /// The host has chosen the snapshot of a read or dry run whose groups are all here.
    pub(crate) fn on_snapshot(&self, waiting: Waiting<C>, at: Hlc, query: Query, now: Monotonic) -> Option<Effect<C>> {
        Some(match waiting {
            Waiting::Read(caller, since) => {
                self.publication.on_read(since, now);
                match query.parts() {
                    // The caller only asks which snapshot it is.
                    0 => {
                        let (found, end) = (executor::Answer::default(), None);
                        Effect::Answer(caller, Answer::Rows(Ok(Page { at, found, end }), HeldBytes::default()))
                    }
                    _ => Effect::Ask(Question::Read { at, query, caller }),
                }
            }
            Waiting::DryRun(caller, run) => Effect::Try(Question::DryRun {
                at,
                request: *run,
                caller,
            }),
            Waiting::Abandoned => return None,
            _ => unreachable!("only reads get a snapshot"),
        })
    }

    /// The host has gathered rows from the members of groups: for the call that is `waiting`, or
    /// else for a trial, which may end with that.
    pub(crate) fn on_gathered(
        &mut self,
        cx: &mut Context,
        answers: &Arc<AnswerLedger>,
        (waiting, read): (Option<Waiting<C>>, Gathered),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Ended<C>> {
        let (request, at, query) = (read.request, read.at, read.query);
        let values = read.values.map_err(|unread| match unread {
            Unread::Collected(oldest) => SnapshotError::Collected { at, oldest },
            Unread::TooLarge => SnapshotError::Failed,
        });
        match waiting {
            Some(Waiting::Read(caller, since)) => {
                self.publication.on_read(since, now.monotonic);
                let share = caller.share();
                let answer = match values.map(|values| merged(at, &query, &values, answers.room(share))) {
                    Ok((page, _)) if page.end == Some(PageEnd::default()) => refused(answers),
                    Ok((page, bytes)) => Answer::Rows(Ok(page), answers.hold(share, bytes)),
                    Err(error) => Answer::Rows(Err(error), HeldBytes::default()),
                };
                effects.push(Effect::Answer(caller, answer));
            }
            Some(Waiting::DryRun(caller, run)) => {
                self.trials.begin(cx, Asker::Caller(caller), (at, *run), now, effects)
            }
            Some(Waiting::Abandoned) => {}
            Some(_) => unreachable!("only reads are gathered"),
            None => {
                return self
                    .trials
                    .on_gathered(cx, answers, (request, at, query), values, now, effects);
            }
        }
        None
    }

    /// Ends a step of the engine. This comes before its effects are carried out, so a caller that
    /// is told of a commit finds it in every snapshot that is read here.
    pub(crate) fn publish(&mut self, cx: &Context, is_behind: bool, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        if !cx.host.is_in_step() {
            self.publication.publish(cx, is_behind, effects);
        }
        let answers = self.listeners.answers(&cx.root, now).into_iter();
        effects.extend(answers.map(|(caller, answer)| Effect::Answer(caller, answer)));
    }
}
