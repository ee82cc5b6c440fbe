//! Which calls with declared keys have their home by their id (I-34).
//!
//! A deploy may change the keys that a thunk declares, so a home by key would let a retry take
//! effect twice. Releases below level 5 chose it that way, and an id must keep its home. So the
//! rule applies only to ids that cannot have been used before the record that raised the cluster to
//! that level. A cluster that was lifted past the level logs that record at once (M-5).

use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::{PeerMessage, SwitchTime};
use crate::legacy::origin::HOMES_BY_ID;
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::limits::ID_AHEAD_MAX;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::{Outcome, Transaction};
use plimsoll_protocol::Reply;

const ASK_AGAIN: Duration = Duration::from_millis(100);

/// Whether the homes of this cluster's calls depend on the time of the raise. An embedded database
/// logs no level, so its calls keep their homes by key.
pub(crate) fn depend_on_raise(cx: &Context) -> bool {
    !cx.origin.has_only_homes_by_id() && cx.host.is_divided && !cx.host.layout().is_uniform()
}

/// Whether a call with declared keys has its home by its id; `None` until this node knows the time
/// of the raise.
pub(crate) fn is_by_id(cx: &Context, id: TransactionId) -> Option<bool> {
    if !depend_on_raise(cx) {
        return Some(!cx.host.layout().is_uniform());
    }
    let raised_at = cx.findings.homes_by_id_since.get()?;
    Some(id.unix_millis() > raised_at.plus(ID_AHEAD_MAX).unix_millis())
}

/// The time of the last switch, if a replica here has applied it or a peer has told it. The look-up
/// of an id that has its home by key needs it.
pub(crate) fn last_switch(cx: &Context) -> Option<Hlc> {
    let switches = cx.switches();
    if cx.applied.active.values().any(|active| active.switches == switches) {
        return Some(cx.applied.switched_at);
    }
    let told = cx.told_switch.filter(|told| told.switches == switches)?;
    Some(told.at)
}

/// Gets the times of the raise and of the last switch while the state of this node does not have
/// them: the node may hold no group or be behind, or the raise may never have been logged.
#[derive(Debug, Default)]
pub(crate) struct Homes {
    ask_at: Monotonic,
    raise: Raise,
}

/// How far this node's own record of the raise has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Raise {
    #[default]
    Due,
    UnderWay,
    Committed,
}

impl Homes {
    /// Asks the other members for the times, and returns the raise if this node is to submit it.
    /// Several nodes may do so, since only the first such record writes the level's key.
    pub(crate) fn tend<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) -> Option<Transaction> {
        if !depend_on_raise(cx) || now.monotonic < self.ask_at {
            return None;
        }
        let lacks_raise = cx.findings.homes_by_id_since.get().is_none();
        let lacks_switch = cx.active.is_some() && last_switch(cx).is_none();
        if !lacks_raise && !lacks_switch {
            return None;
        }
        self.ask_at = now.monotonic.plus(ASK_AGAIN);
        for member in cx.root.all_members().into_iter().filter(|member| *member != cx.id()) {
            if lacks_raise {
                cx.send(member, PeerMessage::WantHomesSince, now, effects);
            }
            if lacks_switch {
                cx.send(member, PeerMessage::WantLastSwitch, now, effects);
            }
        }
        if !lacks_raise || self.raise != Raise::Due || !cx.root.is_member() {
            return None;
        }
        self.raise = Raise::UnderWay;
        let seed = [cx.id().number().into(), now.wall.0, HOMES_BY_ID.number().into()].map(u64::to_le_bytes);
        Some(HOMES_BY_ID.raising(cx.own_id(seed.as_flattened(), now)))
    }

    /// Takes the reply to this node's raise. Its time is of no use, since another may have been
    /// first.
    pub(crate) fn on_raised(&mut self, reply: &Reply) {
        assert_eq!(
            self.raise,
            Raise::UnderWay,
            "only a record that was submitted is answered"
        );
        self.raise = match reply {
            Reply::Settled(settlement) if matches!(settlement.outcome, Outcome::Committed(_)) => Raise::Committed,
            _ => Raise::Due,
        };
    }

    pub(crate) fn on_wanted<C>(cx: &Context, from: NodeId, now: Now, effects: &mut Vec<Effect<C>>) {
        if let Some(at) = cx.findings.homes_by_id_since.get() {
            cx.send(from, PeerMessage::HomesSince(*at), now, effects);
        }
    }

    pub(crate) fn on_switch_wanted<C>(cx: &Context, from: NodeId, now: Now, effects: &mut Vec<Effect<C>>) {
        if let Some(at) = last_switch(cx) {
            let switches = cx.switches();
            cx.send(from, PeerMessage::LastSwitch(SwitchTime { switches, at }), now, effects);
        }
    }

    pub(crate) fn on_switch_told(cx: &mut Context, switch: SwitchTime) {
        // Answers of several peers cross, and some of them are behind.
        if cx.told_switch.is_none_or(|told| told.switches < switch.switches) {
            cx.told_switch = Some(switch);
        }
    }
}
