//! Which calls with declared keys have their home by their id (I-34).
//!
//! A deploy may change the keys that a thunk declares, so a home by key would let a retry take
//! effect twice. Releases below level 5 chose it that way, and an id must keep its home. So the
//! rule applies only to ids that cannot have been used before the level rose.

use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::PeerMessage;
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::limits::ID_AHEAD_MAX;
use plimsoll_core::thunk::Level;
use plimsoll_core::time::{Hlc, Monotonic, Now};

const ASK_AGAIN: Duration = Duration::from_millis(100);

/// What a node knows of the record that has raised the cluster to [`Level::HOMES_BY_ID`].
#[derive(Clone, Copy, Debug)]
enum Raise {
    AtGenesis,
    At(Hlc),
    /// There is none up to here.
    NotBefore(Hlc),
    /// There is one, at a time that a peer has yet to tell.
    Unknown,
}

impl Raise {
    fn known_to(cx: &Context) -> Self {
        // In this order, because the worker publishes the time before the level.
        match (cx.level() >= Level::HOMES_BY_ID, cx.findings.homes_by_id_since.get()) {
            _ if cx.first_level >= Level::HOMES_BY_ID => Self::AtGenesis,
            (_, Some(at)) => Self::At(*at),
            (true, None) => Self::Unknown,
            (false, None) => {
                let held = cx.owners().filter(|(_, node)| node.is_member());
                Self::NotBefore(
                    held.map(|(_, node)| node.evaluated())
                        .max()
                        .unwrap_or(cx.root.evaluated()),
                )
            }
        }
    }

    /// Whether an id has its home by itself; `None` if that cannot be told yet.
    fn decides(self, id: TransactionId) -> Option<bool> {
        let is_after = |time: Hlc| id.unix_millis() > time.plus(ID_AHEAD_MAX).unix_millis();
        match self {
            Self::AtGenesis => Some(true),
            Self::At(at) => Some(is_after(at)),
            Self::NotBefore(evaluated) => (!is_after(evaluated)).then_some(false),
            Self::Unknown => None,
        }
    }
}

/// Whether a call with declared keys has its home by its id; `None` if this node is too far behind
/// to tell. An embedded database logs no level, so its calls keep their homes by key.
pub(super) fn is_by_id(cx: &Context, id: TransactionId) -> Option<bool> {
    match cx.host.layout().is_uniform() {
        true => Some(false),
        false => Raise::known_to(cx).decides(id),
    }
}

/// Gets the time of the raise for a node that holds no group, and so cannot read it.
#[derive(Debug, Default)]
pub(crate) struct Homes {
    ask_at: Monotonic,
}

impl Homes {
    pub(super) fn tend<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        if !cx.host.is_divided || now.monotonic < self.ask_at {
            return;
        }
        self.ask_at = now.monotonic.plus(ASK_AGAIN);
        if matches!(Raise::known_to(cx), Raise::Unknown) && !cx.host.layout().is_uniform() {
            for member in cx.root.all_members().into_iter().filter(|member| *member != cx.id()) {
                cx.send(member, PeerMessage::WantHomesSince, now, effects);
            }
        }
    }

    pub(crate) fn on_wanted<C>(cx: &Context, from: NodeId, now: Now, effects: &mut Vec<Effect<C>>) {
        if let Some(at) = cx.findings.homes_by_id_since.get() {
            cx.send(from, PeerMessage::HomesSince(*at), now, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_know_more_or_less_of_the_raise_never_give_an_id_two_homes() {
        let time = |seconds: u64| Hlc::from_unix_millis(1_800_000_000_000 + 1_000 * seconds);
        let id = |seconds| TransactionId::from_parts(time(seconds).unix_millis(), [0; 10]);
        let informed = Raise::At(time(100));
        assert_eq!(
            [160, 161].map(|made| informed.decides(id(made))),
            [Some(false), Some(true)]
        );
        for (evaluated, made) in (0..100).flat_map(|evaluated| (0..300).map(move |made| (evaluated, made))) {
            let decided = Raise::NotBefore(time(evaluated)).decides(id(made));
            assert!(decided == informed.decides(id(made)) || decided.is_none() && made > evaluated + 60);
        }
    }
}
