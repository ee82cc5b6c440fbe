//! What becomes of the keys of the system when the groups change.
//!
//! Nothing reads their history, so only the newest versions are carried over. A key that is not
//! listed here stops the division, so that a later feature cannot lose its state unnoticed.

use std::collections::BTreeMap;

use super::feeds::OldFeeds;
use super::merge::scan;
use super::targets::Targets;
use crate::executor::{HAS_FEEDS, is_of_map};
use plimsoll_core::feed::keys::Kind;
use plimsoll_core::groups::Forget;
use plimsoll_core::groups::keys::original_bytes;
use plimsoll_core::key::{Key, KeyRange, SYSTEM_PREFIX, TRANSIENT_PREFIX};
use plimsoll_core::thunk::{Level, Order, Reservations, Restoring, expiry};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Versioned;
use plimsoll_store::{DiskVersions, StoreError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// Every old group has it, and every new one gets it.
    Everywhere,
    /// An entry of the expiry queue, which follows the key that it holds.
    Queued,
    Feed(Kind),
    /// It is made anew, or concerns only transactions that have ended.
    Dropped,
}

fn fate_of(key: &Key) -> Option<Fate> {
    // The active build lies among the levels.
    if Level::is_under(key) || *key == Restoring::key() || key.as_bytes() == HAS_FEEDS {
        return Some(Fate::Everywhere);
    }
    if expiry::due_at(key).is_some() {
        return Some(Fate::Queued);
    }
    let is_contribution = key.as_bytes().starts_with(TRANSIENT_PREFIX) || *key == Forget::key();
    let is_made_anew = original_bytes(key).is_some() || is_of_map(key);
    // A staged transaction is validated by its guards, and a reservation only lets it go first.
    if is_contribution || is_made_anew || Order::is_under(key) || Reservations::is_under(key) {
        return Some(Fate::Dropped);
    }
    Kind::of(key).map(Fate::Feed)
}

/// The keys of the system whose number does not grow with the rows.
#[derive(Default)]
pub(super) struct SystemState {
    everywhere: BTreeMap<Key, Versioned>,
    feeds: OldFeeds,
}

impl SystemState {
    /// Looks at all keys of the system. The inner error names one that cannot be carried over.
    pub(super) fn read(old: &[&DiskVersions], bound: Hlc) -> Result<Result<Self, String>, StoreError> {
        let (mut state, mut unknown) = (Self::default(), None);
        for versions in old {
            let all = KeyRange::from(Key::new(SYSTEM_PREFIX));
            scan(versions, all, bound, &mut |key, found| {
                if state.note(&key, found).is_none() {
                    unknown.get_or_insert(key);
                }
                Ok(())
            })?;
        }
        Ok(unknown.map_or(Ok(state), |key| {
            Err(format!(
                "this release cannot carry its system key {key} over; use the release that has written it, or restore \
                 a backup into the new groups"
            ))
        }))
    }

    /// Returns `None` if the key or its value is not understood.
    fn note(&mut self, key: &Key, found: Versioned) -> Option<()> {
        match fate_of(key)? {
            Fate::Everywhere => {
                let known = self.everywhere.get(key);
                if known.is_none_or(|known| known.timestamp < found.timestamp) {
                    self.everywhere.insert(key.clone(), found);
                }
            }
            Fate::Feed(kind) => self.feeds.note(kind, key, &found.value)?,
            Fate::Queued | Fate::Dropped => {}
        }
        Some(())
    }

    /// Writes these keys, the expiry queue and the markers of the feeds.
    pub(super) fn write(&self, old: &[&DiskVersions], bound: Hlc, targets: &mut Targets<'_>) -> Result<(), StoreError> {
        self.feeds.write(old, bound, targets)?;
        for versions in old {
            scan(versions, expiry::queue(), bound, &mut |entry, found| {
                let owner = targets.map().owner(&Key::new(found.value.as_bytes()));
                targets.put(owner, entry, found.timestamp, Some(found.value))
            })?;
        }
        for (key, found) in &self.everywhere {
            for group in targets.map().all().iter() {
                targets.put(group, key.clone(), found.timestamp, Some(found.value.clone()))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::groups::keys::copy_of;
    use plimsoll_core::id::GroupId;
    use plimsoll_core::thunk::DeleteRange;
    use plimsoll_core::thunk::build::Active;

    #[test]
    fn a_key_that_no_rule_names_is_not_understood() {
        for key in [Level::CURRENT.key(), Active::key(), Restoring::key()] {
            assert_eq!(fate_of(&key), Some(Fate::Everywhere), "{key}");
        }
        let second = GroupId::new(2);
        let copy = copy_of(second, &"prices".into());
        for key in [DeleteRange::key(), Forget::key(), Reservations::key_in(second), copy] {
            assert_eq!(fate_of(&key), Some(Fate::Dropped), "{key}");
        }
        for rest in ["later", "@z\x01", "maps"] {
            assert_eq!(fate_of(&Key::joined([&SYSTEM_PREFIX, rest.as_bytes()])), None, "{rest}");
        }
    }
}
