//! The keys of the system that belong to one group: its copies of shared keys, its reservations and
//! its share of the feeds.

use crate::id::GroupId;
use crate::key::{Key, KeyRange, SYSTEM_PREFIX};

/// What these keys begin with. A tag and the number of the group follow.
pub(crate) const PREFIX: [u8; 3] = [SYSTEM_PREFIX[0], SYSTEM_PREFIX[1], b'@'];
const COPY: u8 = b'c';
const RESERVATIONS: u8 = b'r';

/// The group that such a key names.
#[inline]
pub fn group_of(key: &Key) -> Option<GroupId> {
    let group = key.as_bytes().strip_prefix(&PREFIX)?.get(1)?;
    Some(GroupId::new((*group).into()))
}

/// The key that stands for the reservations of a group.
pub fn reservations_of(group: GroupId) -> Key {
    Key::joined([&PREFIX, &[RESERVATIONS, group.number() as u8]])
}

/// The group for whose reservations `key` stands.
#[inline]
pub(crate) fn reserving_group(key: &Key) -> Option<GroupId> {
    match key.as_bytes().strip_prefix(&PREFIX)? {
        [RESERVATIONS, group] => Some(GroupId::new((*group).into())),
        _ => None,
    }
}

/// The key of a group's copy of `key`.
pub fn copy_of(group: GroupId, key: &Key) -> Key {
    Key::joined([&PREFIX, &[COPY, group.number() as u8], key.as_bytes()])
}

/// All copies of a group.
pub fn copies(group: GroupId) -> KeyRange {
    KeyRange::prefix(copy_of(group, &Key::default()))
}

/// The key of which this is a copy.
pub fn original_of(copy: &Key) -> Option<Key> {
    original_bytes(copy).map(Key::new)
}

#[inline]
pub fn original_bytes(copy: &Key) -> Option<&[u8]> {
    match copy.as_bytes().strip_prefix(&PREFIX)? {
        [COPY, _, key @ ..] => Some(key),
        _ => None,
    }
}
