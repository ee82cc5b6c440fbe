//! Reads and dry runs whose rows a front has gathered from the members of groups.

use std::collections::BTreeMap;

use super::super::call::{Answer, Caller};
use super::super::ledger::HeldBytes;
use super::super::pages::{merged, refused};
use super::super::reader::dry_run_answer;
use super::super::trial::Trial;
use super::super::work::Question;
use super::callers::Asker;
use super::{Driver, Effect, Waiting};
use crate::executor::SnapshotError;
use crate::groups::Unread;
use crate::id::{Epoch, GroupId, RequestId};
use crate::protocol::Reply;
use crate::protocol::host::{Gathered, HostInput};
use crate::query::PageEnd;
use crate::time::{Hlc, Now};
use crate::transaction::Transaction;

/// Smaller dry runs are bounded by their number.
const LARGE_BYTES: usize = 16 << 10;

impl<C: Caller> Driver<C> {
    pub(super) fn on_gathered(&mut self, read: Gathered, now: Now, effects: &mut Vec<Effect<C>>) {
        let (request, at, query) = (read.request, read.at, read.query);
        let values = read.values.map_err(|unread| match unread {
            Unread::Collected(oldest) => SnapshotError::Collected { at, oldest },
            Unread::TooLarge => SnapshotError::Failed,
        });
        match (self.callers.waiting.remove(&request), values) {
            (Some(Waiting::Read(caller, since)), values) => {
                if let Some(since) = since {
                    self.callers.publisher.strict_reads().note(now.monotonic.since(since));
                }
                let (answers, share) = (&self.callers.answers, caller.share());
                let answer = match values.map(|values| merged(at, &query, &values, answers.room(share))) {
                    Ok((page, _)) if page.end == Some(PageEnd::default()) => refused(answers),
                    Ok((page, bytes)) => Answer::Rows(Ok(page), answers.hold(share, bytes)),
                    Err(error) => Answer::Rows(Err(error), HeldBytes::default()),
                };
                effects.push(Effect::Answer(caller, answer));
            }
            (Some(Waiting::DryRun(caller, transaction)), _) => {
                self.begin_trial(Asker::Caller(caller), (at, transaction), now, effects)
            }
            (Some(Waiting::Trial(asker, Some(mut trial), _)), Ok(values)) => {
                let page = merged(at, &query, &values, usize::MAX);
                let held = self.callers.waiting.values().map(|other| match other {
                    Waiting::Trial(.., bytes) => *bytes,
                    _ => 0,
                });
                // One dry run may always have what it needs.
                if trial.bytes + page.1 >= LARGE_BYTES && held.sum::<usize>() > self.callers.answers.bytes_max() {
                    return self.end_trial(asker, refused(&self.callers.answers), now, effects);
                }
                trial.add(query, page);
                self.go_on_with(asker, trial, now, effects);
            }
            (Some(Waiting::Trial(asker, ..)), Err(error)) => {
                self.end_trial(asker, Answer::Tried(Err(error), HeldBytes::default()), now, effects)
            }
            (Some(Waiting::Abandoned), _) => {}
            _ => unreachable!("only reads are gathered, and each once"),
        }
    }

    /// Begins a dry run at a snapshot.
    pub(super) fn begin_trial(
        &mut self,
        asker: Asker<C>,
        (at, transaction): (Hlc, Transaction),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let host = &self.host;
        let is_up = |(group, _): &(GroupId, _)| host.is_available(*group, &self.node, now.monotonic);
        let near = host.nodes().filter(is_up).min_by_key(|(_, node)| !node.is_member());
        let near = near.map_or(GroupId::FIRST, |(group, _)| group);
        let mut trial = Trial::new((at, transaction), near, self.groups_at(at, now), host.layout().map());
        trial.advises_at =
            matches!(asker, Asker::Claims(_)).then(|| Hlc::from_unix_millis(self.node.time(now).unix_millis()).max(at));
        self.go_on_with(asker, trial, now, effects);
    }

    /// The groups whose replicas here can be read at `at`, with their epochs and bounds.
    fn groups_at(&self, at: Hlc, now: Now) -> BTreeMap<GroupId, (Epoch, Hlc)> {
        let host = &self.host;
        host.nodes()
            .filter(|(group, node)| host.has_applied(*group, at) && node.check_answers(now.monotonic).is_ok())
            .map(|(group, node)| (group, (node.membership().epoch, node.evaluated())))
            .collect()
    }

    /// Takes a trial back from the reader.
    pub(super) fn on_trial(
        &mut self,
        request: RequestId,
        mut trial: Box<Trial>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let Some(Waiting::Trial(asker, None, _)) = self.callers.waiting.remove(&request) else {
            unreachable!("the asker waits while its trial runs")
        };
        trial.set_here(self.groups_at(trial.at, now));
        match (trial.result.take(), asker) {
            (Some(tried), Asker::Caller(caller)) => {
                let answer = dry_run_answer(&self.callers.answers, caller.share(), Ok((trial.at, tried)));
                effects.push(Effect::Answer(caller, answer));
            }
            (Some(tried), Asker::Job(attempt)) => self
                .jobs
                .on_found(*attempt, tried.map(|run| run.found).unwrap_or_default()),
            (Some(tried), Asker::Claims(request)) => self.on_advice(
                request,
                Ok(tried.map(|run| run.found).unwrap_or_default()),
                now,
                effects,
            ),
            (None, asker) => self.go_on_with(asker, trial, now, effects),
        }
    }

    /// Ends a trial without a result.
    pub(super) fn end_trial(&mut self, asker: Asker<C>, answer: Answer, now: Now, effects: &mut Vec<Effect<C>>) {
        match asker {
            Asker::Caller(caller) => effects.push(Effect::Answer(caller, answer)),
            Asker::Claims(request) => self.on_advice(request, Err(answer), now, effects),
            Asker::Job(attempt) => self.jobs.on_not_found(&attempt, answer, now.monotonic),
        }
    }

    /// Fetches what a trial has missed, or else has it run.
    fn go_on_with(&mut self, asker: Asker<C>, mut trial: Box<Trial>, now: Now, effects: &mut Vec<Effect<C>>) {
        let (at, bytes) = (trial.at, trial.bytes);
        match trial.take_missed() {
            _ if matches!(&asker, Asker::Caller(caller) if caller.is_gone()) => {}
            Err(refusal) => self.end_trial(asker, Answer::Reply(Reply::Refused(refusal)), now, effects),
            Ok(query) if query.parts() == 0 => {
                let request = self.callers.wait(Waiting::Trial(asker, None, bytes));
                effects.push(Effect::Try(Question::Trial(request, trial)));
            }
            Ok(query) => {
                let applied = trial
                    .advises_at
                    .and_then(|_| self.host.evaluated(self.host.layout().map().read_by(&query)));
                let at = at.max(applied.unwrap_or_default());
                let request = self.callers.wait(Waiting::Trial(asker, Some(trial), bytes));
                self.inputs.push(HostInput::Gather { request, at, query });
            }
        }
    }
}
