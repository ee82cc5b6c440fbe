//! Watches and questions for a status, at a front that does not hold all groups.
//!
//! The front [inquires](super::super::inquiry) of one member of each group, and joins the answers.
//! A watch without changes waits here, and asks again when its groups have evaluated more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::super::call::{Answer, Caller};
use super::super::inquiry::{Finding, Inquiry, encoded};
use super::super::ledger::AnswerLedger;
use super::super::reader::watch_answer;
use super::super::watches::TELL_AFTER_MS;
use super::Effect;
use crate::codec;
use crate::executor::{Changes, Known, Status};
use crate::groups::GroupSet;
use crate::id::{GroupId, RequestId};
use crate::key::Value;
use crate::limits::{VERSION_RETENTION, WATCHES_WAITING_MAX};
use crate::protocol::host::{Host, HostInput};
use crate::protocol::node::Node;
use crate::protocol::{Refusal, Reply};
use crate::time::{Hlc, Monotonic};

/// The pause before a watch that has found nothing asks again.
const PAUSE: Duration = Duration::from_millis(10);

/// The calls that wait for other groups.
#[derive(Debug)]
pub(super) struct Relay<C> {
    /// By the number of their present round of questions.
    calls: BTreeMap<RequestId, Relayed<C>>,
    rounds: u64,
    /// No call is due before this.
    pub(super) wake_at: Monotonic,
}

#[derive(Debug)]
struct Relayed<C> {
    caller: C,
    inquiry: Inquiry,
    since: Monotonic,
    groups: GroupSet,
    /// The answers in this round.
    findings: BTreeMap<GroupId, Finding>,
    /// How often members were asked in this round, and when to ask the next ones.
    attempts: u32,
    due_at: Monotonic,
    /// Whether this is a watch that has seen everything.
    is_paused: bool,
}

impl<C> Default for Relay<C> {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            rounds: 0,
            wake_at: Monotonic::NEVER,
        }
    }
}

impl<C: Caller> Relay<C> {
    pub(super) fn add(&mut self, caller: C, inquiry: Inquiry, host: &Host, now: Monotonic) {
        let map = host.layout().map();
        let groups = match &inquiry {
            Inquiry::Changes(query) if !query.range.of_users().is_empty() => map.owners(&query.range),
            // A question for no keys announces a watch, and an id does not say where its home is.
            Inquiry::Changes(_) | Inquiry::Status(_) => map.all(),
        };
        self.begin_round(Relayed {
            caller,
            inquiry,
            since: now,
            groups,
            findings: BTreeMap::new(),
            attempts: 0,
            due_at: now,
            is_paused: false,
        });
    }

    fn begin_round(&mut self, call: Relayed<C>) {
        self.rounds += 1;
        self.wake_at = self.wake_at.min(call.due_at);
        self.calls.insert(RequestId(self.rounds), call);
    }

    /// Asks the questions that are due, and answers the calls whose groups are unavailable.
    pub(super) fn look(
        &mut self,
        (host, root): (&Host, &Node),
        now: Monotonic,
        questions: &mut Vec<HostInput>,
        effects: &mut Vec<Effect<C>>,
    ) {
        if now < self.wake_at {
            return;
        }
        for (request, mut call) in Vec::from_iter(self.calls.extract_if(.., |_, call| call.due_at <= now)) {
            let awaited = call.awaited();
            let is_lost =
                |group: &GroupId| !host.is_available(*group, root, now) || now.since(call.since) > VERSION_RETENTION;
            if call.caller.is_gone() {
                continue;
            } else if call.attempts > 0
                && let Some(group) = awaited.iter().find(is_lost)
            {
                let (caller, answer) = call.without(group);
                effects.push(Effect::Answer(caller, answer));
                continue;
            } else if call.has_nothing_to_ask(host, now) {
                call.due_at = now.plus(PAUSE);
            } else {
                let (question, attempt, profile) = (encoded(&call.inquiry), call.attempts, root.profile());
                questions.extend(awaited.iter().map(|group| HostInput::Inquire {
                    group,
                    request,
                    attempt,
                    question: question.clone(),
                }));
                (call.attempts, call.is_paused) = (attempt + 1, false);
                call.due_at = now.plus(profile.wait_after(2 * profile.fetch_after, attempt));
            }
            self.calls.insert(request, call);
        }
        self.wake_at = self
            .calls
            .values()
            .map(|call| call.due_at)
            .fold(Monotonic::NEVER, Monotonic::min);
    }

    /// Takes the answer of a group. Returns the answer for the caller, if there is one now.
    pub(super) fn on_informed(
        &mut self,
        (request, group): (RequestId, GroupId),
        answer: &Value,
        ledger: &Arc<AnswerLedger>,
        now: Monotonic,
    ) -> Option<(C, Answer)> {
        let call = self
            .calls
            .get_mut(&request)
            .filter(|call| call.groups.contains(group))?;
        call.findings
            .insert(group, codec::decode_plain(answer.as_bytes()).ok()?);
        if !call.awaited().is_empty() {
            return None;
        }
        let mut call = self.calls.remove(&request)?;
        let may_wait = !call.is_to_be_told(now) && self.calls.len() < WATCHES_WAITING_MAX;
        let Inquiry::Changes(query) = &mut call.inquiry else {
            return Some(call.status());
        };
        let parts = std::mem::take(&mut call.findings)
            .into_values()
            .map(|finding| match finding {
                Finding::Changes(changes) => changes,
                Finding::Status(_) => Ok(Changes::none(query.after.clone())),
            });
        let mut found = parts
            .collect::<Result<Vec<_>, _>>()
            .map(|parts| Changes::merged(query, &parts));
        let is_due = found.as_mut().is_ok_and(|found| call.caller.sift(found));
        match found {
            Ok(found) if !is_due && may_wait => {
                query.after = found.upto;
                self.begin_round(Relayed {
                    attempts: 0,
                    due_at: now.plus(PAUSE),
                    is_paused: true,
                    ..call
                });
                None
            }
            found => {
                let answer = watch_answer(ledger, call.caller.share(), query.after.clone(), found);
                Some((call.caller, answer))
            }
        }
    }
}

impl<C> Relayed<C> {
    fn awaited(&self) -> GroupSet {
        self.findings.keys().copied().fold(self.groups, GroupSet::without)
    }

    /// Whether a watch is told how far it has come, even without changes.
    fn is_to_be_told(&self, now: Monotonic) -> bool {
        now.since(self.since) >= Duration::from_millis(TELL_AFTER_MS)
    }

    fn has_nothing_to_ask(&self, host: &Host, now: Monotonic) -> bool {
        let Inquiry::Changes(query) = &self.inquiry else {
            return false;
        };
        self.is_paused && !self.is_to_be_told(now) && host.evaluated(self.groups) <= Some(query.after.timestamp.hlc)
    }

    /// The answer if `group` gives none.
    fn without(self, group: GroupId) -> (C, Answer) {
        match self.inquiry {
            Inquiry::Changes(_) => (
                self.caller,
                Answer::Reply(Reply::Refused(Refusal::Unavailable { group })),
            ),
            Inquiry::Status(_) => self.status(),
        }
    }

    /// What the groups know together. One that has not answered may have any outcome.
    fn status(mut self) -> (C, Answer) {
        let statuses = self.groups.iter().map(|group| match self.findings.remove(&group) {
            Some(Finding::Status(status)) => status,
            Some(Finding::Changes(_)) | None => Status {
                evaluated: Hlc::ZERO,
                known: Known::NotYet,
            },
        });
        (
            self.caller,
            Answer::Status(statuses.reduce(Status::and).expect("a map has a group")),
        )
    }
}
