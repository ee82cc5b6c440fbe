//! Watches and questions for a status, at a front that does not hold all groups.
//!
//! The front [inquires](crate::engine::reader::inquiry) of one member of each group, and joins the
//! answers. A watch without changes waits here, and asks again when its groups have evaluated more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::call::{Answer, Caller};
use crate::engine::context::Context;
use crate::engine::legacy::announcement;
use crate::engine::messages::{Effect, Question};
use crate::engine::quota::ledger::AnswerLedger;
use crate::engine::reader::inquiry::{Finding, Inquiry};
use crate::engine::reader::watch_answer;
use crate::engine::reader::watches::TELL_AFTER_MS;
use crate::executor::{Changes, Known, Search, Status};
use plimsoll_core::codec;
use plimsoll_core::groups::GroupSet;
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::key::Value;
use plimsoll_core::limits::{VERSION_RETENTION, WATCHES_WAITING_MAX};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_protocol::host::{Host, HostInput};
use plimsoll_protocol::{Refusal, Reply};

/// The pause before a watch that has found nothing asks again.
const PAUSE: Duration = Duration::from_millis(10);

/// The calls that wait for other groups.
#[derive(Debug)]
pub(crate) struct GroupInquiries<C> {
    /// By the number of their present round of questions.
    calls: BTreeMap<RequestId, Pending<C>>,
    rounds: u64,
    /// No call is due before this.
    wake_at: Monotonic,
}

#[derive(Debug)]
struct Pending<C> {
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

impl<C> Default for GroupInquiries<C> {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            rounds: 0,
            wake_at: Monotonic::NEVER,
        }
    }
}

impl<C: Caller> GroupInquiries<C> {
    /// Has the reader answer, or the members of the groups if some of them are elsewhere.
    pub(crate) fn begin(&mut self, cx: &Context, caller: C, inquiry: Inquiry, now: Monotonic) -> Option<Effect<C>> {
        if cx.host.layout().is_uniform() || !cx.root.is_member() {
            return Some(Effect::Ask(match inquiry {
                Inquiry::Changes(query) => Question::Changes {
                    search: Search::new(query),
                    caller,
                },
                Inquiry::AnnounceWatch => Question::AnnounceWatch { caller },
                Inquiry::Status(id) => Question::Status { id, caller },
            }));
        }
        let (layout, map) = (cx.host.layout(), cx.host.layout().map());
        let groups = match &inquiry {
            // Its keys may have had other owners.
            Inquiry::Changes(query) if layout.next_change_above(query.after.timestamp.hlc.prev()).is_some() => {
                map.all()
            }
            Inquiry::Changes(query) if !query.range.of_users().is_empty() => caller
                .sifted_groups(map)
                .unwrap_or_else(|| map.scanned_by(&query.range)),
            // No group owns a range without keys, but the place of its watch must move on all the
            // same.
            Inquiry::Changes(_) => map.all(),
            // An announcement names no keys, and an id does not say where its home is.
            Inquiry::AnnounceWatch | Inquiry::Status(_) => map.all(),
        };
        self.begin_round(Pending {
            caller,
            inquiry,
            since: now,
            groups,
            findings: BTreeMap::new(),
            attempts: 0,
            due_at: now,
            is_paused: false,
        });
        None
    }

    pub(crate) fn wake_at(&self) -> Monotonic {
        self.wake_at
    }

    /// Lets every watch that waits ask all groups, because its keys may have other owners now.
    pub(crate) fn on_remapped(&mut self, all: GroupSet) {
        self.calls.values_mut().for_each(|call| call.groups = all);
    }

    fn begin_round(&mut self, call: Pending<C>) {
        let round = self.next_round();
        self.wake_at = self.wake_at.min(call.due_at);
        self.calls.insert(round, call);
    }

    /// A number under which the host has got no inquiry yet.
    pub(crate) fn next_round(&mut self) -> RequestId {
        self.rounds += 1;
        RequestId(self.rounds)
    }

    /// Asks the questions that are due, and answers the calls whose groups are unavailable.
    pub(crate) fn tend(&mut self, cx: &mut Context, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        if now < self.wake_at {
            return;
        }
        let instead_of_announcement = announcement::substitute(cx).map(Inquiry::Changes);
        let (host, root, questions) = (&cx.host, &cx.root, &mut cx.inputs);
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
                let question = match (&call.inquiry, &instead_of_announcement) {
                    (Inquiry::AnnounceWatch, Some(substitute)) => codec::plain_value(substitute),
                    (inquiry, _) => codec::plain_value(inquiry),
                };
                let (attempt, profile) = (call.attempts, root.profile());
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
    pub(crate) fn on_informed(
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
        let query = match &mut call.inquiry {
            Inquiry::Changes(query) => query,
            Inquiry::AnnounceWatch => return Some((call.caller, Answer::WatchAnnounced)),
            Inquiry::Status(_) => return Some(call.status()),
        };
        let parts = std::mem::take(&mut call.findings)
            .into_values()
            .map(|finding| match finding {
                Finding::Changes(changes) => changes,
                Finding::Status(_) | Finding::WatchAnnounced => Ok(Changes::none(query.after.clone())),
            });
        let mut found = parts
            .collect::<Result<Vec<_>, _>>()
            .map(|parts| Changes::merged(query, &parts));
        let is_due = found.as_mut().is_ok_and(|found| call.caller.sift(found));
        match found {
            Ok(found) if !is_due && may_wait => {
                query.after = found.upto;
                self.begin_round(Pending {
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

impl<C> Pending<C> {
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
            Inquiry::Changes(_) | Inquiry::AnnounceWatch => (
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
            Some(Finding::Changes(_) | Finding::WatchAnnounced) | None => Status {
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
