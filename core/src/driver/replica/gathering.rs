//! Reads and dry runs whose rows a front has gathered from the members of groups.

use super::super::call::{Answer, Caller};
use super::super::ledger::HeldBytes;
use super::super::pages::{gathered, refused};
use super::super::reader::dry_run_answer;
use super::super::trial::Trial;
use super::super::work::Question;
use super::{Driver, Effect, Waiting};
use crate::executor::SnapshotError;
use crate::groups::Unread;
use crate::id::RequestId;
use crate::protocol::host::{Gathered, HostInput};
use crate::protocol::{Input, ReadMode, Reply};
use crate::time::Now;

impl<C: Caller> Driver<C> {
    pub(super) fn on_gathered(
        &mut self,
        Gathered {
            request,
            at,
            query,
            values,
        }: Gathered,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let page = values
            .map(|values| gathered(at, &query, &values))
            .map_err(|unread| match unread {
                Unread::Collected(oldest) => SnapshotError::Collected { at, oldest },
                Unread::TooLarge => SnapshotError::Failed,
            });
        match (self.waiting.remove(&request), page) {
            (Some(Waiting::Read(caller, since)), page) => {
                if let Some(since) = since {
                    self.strict_reads.note(now.monotonic.since(since));
                }
                let (answers, share) = (&self.groups().answers, caller.share());
                let answer = match page {
                    Ok((_, bytes)) if bytes > 0 && answers.room(share) == 0 => refused(answers),
                    Ok((page, bytes)) => Answer::Rows(Ok(page), answers.hold(share, bytes)),
                    Err(error) => Answer::Rows(Err(error), HeldBytes::default()),
                };
                effects.push(Effect::Answer(caller, answer));
            }
            (Some(Waiting::DryRun(caller, transaction)), _) => {
                self.go_on_with(caller, Trial::new(at, transaction), effects)
            }
            (Some(Waiting::Trial(caller, Some(mut trial))), Ok(page)) => {
                trial.add(query, page);
                self.go_on_with(caller, trial, effects);
            }
            (Some(Waiting::Trial(caller, _)), Err(error)) => {
                effects.push(Effect::Answer(caller, Answer::Tried(Err(error), HeldBytes::default())))
            }
            _ => unreachable!("only reads are gathered, and each once"),
        }
    }

    /// Takes a trial back from the reader.
    pub(super) fn on_trial(&mut self, request: RequestId, mut trial: Box<Trial>, effects: &mut Vec<Effect<C>>) {
        let Some(Waiting::Trial(caller, None)) = self.waiting.remove(&request) else {
            unreachable!("the caller waits while its trial runs")
        };
        match trial.result.take() {
            Some(tried) => {
                let answer = dry_run_answer(&self.groups().answers, caller.share(), Ok((trial.at, tried)));
                effects.push(Effect::Answer(caller, answer));
            }
            None => self.go_on_with(caller, trial, effects),
        }
    }

    /// Fetches what a trial has missed, or else has it run.
    fn go_on_with(&mut self, caller: C, mut trial: Box<Trial>, effects: &mut Vec<Effect<C>>) {
        // A late answer to an earlier read must not pass for that to the next one.
        self.requests += 1;
        let (request, mode) = (RequestId(self.requests), ReadMode::At(trial.at));
        match trial.take_missed() {
            _ if caller.is_gone() => {}
            Err(refusal) => effects.push(Effect::Answer(caller, Answer::Reply(Reply::Refused(refusal)))),
            Ok(query) if query.parts() == 0 => {
                self.waiting.insert(request, Waiting::Trial(caller, None));
                effects.push(Effect::Try(Question::Trial(request, trial)));
            }
            Ok(query) => {
                self.waiting.insert(request, Waiting::Trial(caller, Some(trial)));
                self.groups()
                    .inputs
                    .push(HostInput::Node(Input::Read { request, mode, query }));
            }
        }
    }
}
