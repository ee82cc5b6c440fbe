//! Checks each access of a thunk against what it may touch.

use super::{Evaluation, system_key};
use crate::codec::takes_shortcuts;
use crate::key::KeyRange;
use crate::limits::KEY_BYTES_MAX;
use crate::record::Rules;
use crate::thunk::access::{Access, Touch};
use crate::transaction::Abort;

impl Evaluation<'_> {
    /// Fails if the thunk may not make this access.
    #[inline(always)]
    pub(super) fn check(&mut self, touch: Touch<'_>) -> Result<(), Abort> {
        let key = touch.key();
        self.near.get_or_init(|| self.view.view.owner(key));
        if self.locks.is_some() {
            self.meet_locks(key)?;
        }
        if self.inherited.is_some() {
            self.check_inherited(touch)?;
        }
        let is_plainly_allowed = takes_shortcuts()
            && key.len() <= KEY_BYTES_MAX
            && match &self.access {
                Access::Declared(footprint) => touch.is_declared_by(footprint),
                Access::Within([allowed], None) => allowed.is_everything() && !key.is_system(),
                _ => false,
            };
        match is_plainly_allowed {
            true => Ok(()),
            false => self.check_closely(touch),
        }
    }

    fn check_closely(&mut self, touch: Touch<'_>) -> Result<(), Abort> {
        let key = touch.key();
        let is_bookkeeping = self.is_bookkeeping(touch);
        let is_allowed = match &mut self.access {
            Access::Declared(footprint) | Access::Discovered(footprint) => touch.is_declared_by(footprint),
            _ if key.is_system() => return Err(self.fail(system_key(&self.thunk, key))),
            Access::Reading if matches!(touch, Touch::Writes(_)) => {
                let text = format!("query {} writes the key {key}, which only a thunk can", self.thunk.name);
                return Err(self.fail(Abort::Malformed(text)));
            }
            Access::Reading => true,
            // A scope with Plimsoll's own tables must not show the earlier rows of all others.
            Access::Within(ranges, _) if self.rules >= Rules::Level7 && touch.is_of_history() => {
                ranges.iter().any(KeyRange::is_everything)
            }
            Access::Within(ranges, _) => is_bookkeeping || touch.is_within(ranges),
            Access::Noted(found) => {
                if !touch.is_declared_by(found) {
                    *found = touch.added_to(std::mem::take(found));
                }
                true
            }
        };
        let bytes = key.as_bytes().len();
        if !is_allowed {
            Err(self.fail(Abort::Undeclared {
                thunk: self.thunk.clone(),
                access: touch.verb().into(),
                key: key.clone(),
            }))
        } else if self.group().is_some_and(|group| !touch.is_in(group, self.view.view)) {
            Err(self.fail(Abort::KeyMissed { key: key.clone() }))
        } else if bytes > KEY_BYTES_MAX && matches!(touch, Touch::Writes(_)) {
            // Declared keys were measured before the transaction was submitted.
            Err(self.fail(Abort::TooLarge {
                what: format!("a key that thunk {} writes", self.thunk),
                bytes: bytes as u64,
                limit: KEY_BYTES_MAX as u64,
            }))
        } else {
            Ok(())
        }
    }
}
