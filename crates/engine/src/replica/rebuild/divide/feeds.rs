//! Carries [feeds](plimsoll_core::feed) over to other groups, so that their consumers go on.
//!
//! A feed's progress names a group and a hash within a round, which mean nothing under another map.
//! So all markers that are left, of the closed round `r` and of the open one, go into round `r +
//! 1`, and the progress becomes the start of that round. A batch that was read before the division
//! acknowledges at most up to there, and thus deletes no marker; its rows may come once more.

use std::collections::BTreeMap;

use super::merge::scan;
use super::targets::Targets;
use plimsoll_core::feed::keys::{Kind, hash_in, marker, table_of_key};
use plimsoll_core::feed::{FeedName, FeedState, Progress, Tracker, decoded, encoded};
use plimsoll_core::groups::keys::group_of;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::time::Hlc;
use plimsoll_store::{DiskVersions, StoreError};

/// The feeds of the old groups.
#[derive(Default)]
pub(super) struct OldFeeds {
    /// By table and feed, as the first group has decided them. The others may be a step behind.
    states: BTreeMap<String, BTreeMap<String, FeedState>>,
    trackers: Vec<Tracker>,
}

impl OldFeeds {
    /// Takes a key of a feed. Returns `None` if it cannot be decoded.
    pub(super) fn note(&mut self, kind: Kind, key: &Key, value: &Value) -> Option<()> {
        match kind {
            Kind::States if group_of(key) == Some(GroupId::FIRST) => {
                self.states.insert(table_of_key(key)?.to_owned(), decoded(value)?);
            }
            Kind::Tracker => self.trackers.push(decoded(value)?),
            Kind::States | Kind::Order | Kind::Marker => {}
        }
        Some(())
    }

    pub(super) fn write(&self, old: &[&DiskVersions], bound: Hlc, targets: &mut Targets<'_>) -> Result<(), StoreError> {
        let (groups, now) = (targets.map().all(), targets.now());
        for (table, states) in &self.states {
            let name_of = |feed: &str| FeedName {
                table: table.clone(),
                feed: feed.to_owned(),
            };
            let mut new_states = BTreeMap::new();
            for (feed, state) in states {
                let tracker = self.tracker_after(name_of(feed), *state, groups.len() as u8);
                if !tracker.has_lapsed {
                    move_markers(old, bound, state.groups, &tracker, targets)?;
                }
                for group in groups.iter() {
                    let own = Tracker {
                        group: group.number() as u8,
                        ..tracker.clone()
                    };
                    targets.put(group, own.name.key(Kind::Tracker, own.group), now, Some(encoded(&own)))?;
                }
                new_states.insert(feed.clone(), tracker.state);
            }
            for group in groups.iter() {
                let key = name_of("").states_key_in(group.number() as u8);
                targets.put(group, key, now, Some(encoded(&new_states)))?;
            }
        }
        Ok(())
    }

    /// The first group's tracker of a feed, once there are so many groups.
    fn tracker_after(&self, name: FeedName, state: FeedState, groups: u8) -> Tracker {
        let is_current = |one: &&Tracker| one.name == name && one.state.generation == state.generation;
        let current = Vec::from_iter(self.trackers.iter().filter(is_current));
        // A group may not have heard of a new generation yet. That loses nothing, because the
        // consumer copies the table only after all have.
        let lacks_group = state.acknowledged.is_some() && current.len() < state.groups.into();
        Tracker {
            group: 1,
            state: FeedState {
                groups,
                progress: Progress::start_of(state.progress.open_round()),
                ..state
            },
            deletions: current.iter().map(|one| one.deletions).sum::<u64>() / u64::from(groups),
            has_lapsed: lacks_group || current.iter().any(|one| one.has_lapsed),
            name,
        }
    }
}

/// Gives the markers of a feed to the new owners of their rows. They keep their timestamps, from
/// which the feed's lag is read. A row's marker of an earlier round is older and comes first, so
/// that of the later round replaces it.
fn move_markers(
    old: &[&DiskVersions],
    bound: Hlc,
    old_groups: u8,
    new: &Tracker,
    targets: &mut Targets<'_>,
) -> Result<(), StoreError> {
    let prefixes = targets.map().all().iter();
    let prefixes = BTreeMap::from_iter(prefixes.map(|group| (group, new.name.key(Kind::Marker, group.number() as u8))));
    for versions in old {
        for old_group in 1..=old_groups {
            let markers = KeyRange::prefix(new.name.key(Kind::Marker, old_group));
            scan(versions, markers, bound, &mut |key, found| {
                let owner = targets.map().owner(&Key::new(found.value.as_bytes()));
                let key = marker(&prefixes[&owner], new.state.progress.round, hash_in(&key));
                targets.put(owner, key, found.timestamp, Some(found.value))
            })?;
        }
    }
    Ok(())
}
