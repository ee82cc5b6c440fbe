//! An operator who empties one key after another, and gives each a new owner by a late rule.

use plimsoll_core::groups::Rule;
use plimsoll_core::id::TransactionId;
use plimsoll_core::thunk::Registry;

use super::calls::{KEYS, Request, range};
use crate::dice::Dice;

/// For how many ticks the operator works on one key.
const TICKS_FOR_KEY: u64 = 30;

#[derive(Default)]
pub(super) struct Placer {
    key: u8,
    ticks: u64,
    /// The deletion of the key, which its client repeats.
    deletion: Option<Request>,
}

impl Placer {
    /// What is asked in this tick, where a client has `drawn` this. Most writes of the key are
    /// left out, or it would never stay empty.
    pub(super) fn next(
        &mut self,
        dice: &mut Dice,
        drawn: Request,
        groups: usize,
        registry: &Registry,
        id: TransactionId,
    ) -> Option<Request> {
        self.ticks += 1;
        match self.ticks % TICKS_FOR_KEY {
            1 => {
                self.key = dice.below(KEYS.into()) as u8;
                self.deletion = Some(Request::delete(self.key, registry, id));
                self.deletion.clone()
            }
            4 => {
                let group = 1 + dice.below(groups as u64) as u32;
                Some(Request::Place(Rule::in_group(range(self.key, 1), group)))
            }
            0 => self.deletion.clone(),
            _ => Some(drawn).filter(|drawn| !drawn.writes(self.key) || dice.one_in(4)),
        }
    }
}
