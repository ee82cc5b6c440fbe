//! Retries across a switch of builds, for ids that have their home by key (I-34).
//!
//! The earlier build may have declared other keys, so the first attempt may have its outcome in any
//! group. That attempt took effect before the switch or never, since a later record of its build is
//! void. So the front asks every group what it knew of the id once it had applied the switch.
//! Tests: `tests/deploys/rollouts.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::legacy::homes::{is_by_id, last_switch};
use crate::engine::reader::inquiry::{Finding, Inquiry};
use crate::executor::{Known, is_repetition};
use plimsoll_core::codec;
use plimsoll_core::groups::GroupSet;
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::key::Value;
use plimsoll_core::limits::ID_AHEAD_MAX;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_core::transaction::{Abort, Outcome, Settlement, Transaction};
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{Refusal, Reply};

/// After this long the call is refused, and its handle tries again.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The calls whose ids are being looked up, by the number of their inquiry.
#[derive(Debug, Default)]
pub(crate) struct Retries(BTreeMap<RequestId, LookUp>);

#[derive(Debug)]
struct LookUp {
    /// The request under which its caller waits.
    request: RequestId,
    transaction: Transaction,
    /// The number and the time of the switch to the call's build.
    switches: u32,
    switched_at: Hlc,
    /// The groups that have not said yet that they know no outcome.
    awaited: GroupSet,
    attempts: u32,
    begun_at: Monotonic,
    ask_at: Monotonic,
}

/// How a look-up has ended.
pub(crate) enum LookedUp {
    /// No earlier build has given the id an outcome.
    Submit(RequestId, Transaction),
    Reply(RequestId, Reply),
}

impl Retries {
    /// Whether an earlier build may have used the id of this call, with another home.
    #[inline]
    pub(crate) fn is_needed(cx: &Context, transaction: &Transaction) -> bool {
        let may_predate = |switch: Hlc| transaction.id.unix_millis() <= switch.plus(ID_AHEAD_MAX).unix_millis();
        // An embedded database changes its code only at a restart, after which its handle looks.
        cx.host.is_divided
            && !cx.host.layout().is_uniform()
            && is_by_id(cx, transaction.id) == Some(false)
            && (cx.active.is_some() || cx.origin.has_homes_without_runners())
            && last_switch(cx).is_none_or(may_predate)
            && transaction.call.is_declared_by_program()
    }

    /// Begins the look-up for a call that names the active build. It refuses the call
    /// before the first switch, and while this node does not know the time of the last one.
    pub(crate) fn begin(
        &mut self,
        cx: &Context,
        inquiry: RequestId,
        request: RequestId,
        transaction: Transaction,
        now: Monotonic,
    ) -> Option<LookedUp> {
        let Some(switched_at) = last_switch(cx).filter(|_| cx.root.is_member()) else {
            return Some(refusal(request, Refusal::Behind { node: cx.id() }));
        };
        let look_up = LookUp {
            request,
            transaction,
            switches: cx.switches(),
            switched_at,
            awaited: cx.host.layout().map().all(),
            attempts: 0,
            begun_at: now,
            ask_at: now,
        };
        assert!(self.0.insert(inquiry, look_up).is_none(), "{inquiry:?} is new");
        None
    }

    pub(crate) fn has(&self, inquiry: RequestId) -> bool {
        self.0.contains_key(&inquiry)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn wake_at(&self) -> Monotonic {
        self.0.values().map(|one| one.ask_at).min().unwrap_or(Monotonic::NEVER)
    }

    /// Asks the questions that are due, and refuses the calls for which a group cannot answer.
    pub(crate) fn poll(&mut self, cx: &mut Context, now: Monotonic) -> Vec<LookedUp> {
        let mut refused = Vec::new();
        for (inquiry, mut look_up) in Vec::from_iter(self.0.extract_if(.., |_, one| one.ask_at <= now)) {
            let is_down = |group: &GroupId| !cx.host.is_available(*group, &cx.root, now);
            if let Some(group) = look_up.awaited.iter().find(is_down) {
                refused.push(refusal(look_up.request, Refusal::Unavailable { group }));
                continue;
            }
            if now.since(look_up.begun_at) >= TIMEOUT {
                refused.push(refusal(look_up.request, Refusal::Behind { node: cx.id() }));
                continue;
            }
            let question = codec::plain_value(&Inquiry::Status(look_up.transaction.id));
            cx.inputs.extend(look_up.awaited.iter().map(|group| HostInput::Inquire {
                group,
                request: inquiry,
                attempt: look_up.attempts,
                question: question.clone(),
            }));
            let profile = cx.root.profile();
            look_up.ask_at = now.plus(profile.wait_after(2 * profile.fetch_after, look_up.attempts));
            look_up.attempts += 1;
            self.0.insert(inquiry, look_up);
        }
        refused
    }

    /// Takes the answer of a group.
    pub(crate) fn on_informed(
        &mut self,
        cx: &Context,
        inquiry: RequestId,
        group: GroupId,
        answer: &Value,
    ) -> Option<LookedUp> {
        let look_up = self.0.get_mut(&inquiry)?;
        let Ok(Finding::Status(status)) = codec::decode_plain(answer.as_bytes()) else {
            return None;
        };
        if let Known::Settled {
            effective,
            outcome,
            content,
        } = status.known
        {
            let LookUp {
                request, transaction, ..
            } = self.0.remove(&inquiry)?;
            let is_same_call = is_repetition(&transaction, content);
            let taken = Outcome::Aborted(Abort::IdTaken { first: effective });
            let settlement = Settlement {
                record: effective,
                id: transaction.id,
                effective,
                outcome: if is_same_call { outcome } else { taken },
            };
            return Some(LookedUp::Reply(request, Reply::Settled(settlement)));
        }
        // A member that has not come to the switch is asked again.
        if status.evaluated >= look_up.switched_at {
            look_up.awaited = look_up.awaited.without(group);
        }
        if !look_up.awaited.is_empty() {
            return None;
        }
        let look_up = self.0.remove(&inquiry)?;
        // After two further switches the call's build would be active again, and the one between
        // them may have used the id.
        Some(match look_up.switches == cx.switches() {
            true => LookedUp::Submit(look_up.request, look_up.transaction),
            false => refusal(look_up.request, Refusal::Behind { node: cx.id() }),
        })
    }
}

fn refusal(request: RequestId, refusal: Refusal) -> LookedUp {
    LookedUp::Reply(request, Reply::Refused(refusal))
}
