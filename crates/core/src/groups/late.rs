//! Rules that a cluster gets after its creation, and the map that follows from them for each time.
//!
//! Every decree of the root group carries these rules in its seating, and a record is routed by the
//! map of its root epoch. See `docs/internals/groups.md#late-rules`. Tests:
//! `tests/groups/late.rs`, and `sim/tests/late_rules.rs`.

use std::sync::Arc;

use super::layout::{Layout, Remapped};
use super::planted::GroupBug;
use super::rule::Rule;
use super::seating::Seating;
use crate::key::{Key, KeyRange};
use crate::record::Route;
use crate::time::Hlc;
use crate::transaction::{Footprint, Transaction};

impl Layout {
    /// The late rules that its map follows.
    pub fn late_rules(&self) -> &[Rule] {
        self.remapped.as_ref().map_or(&[], |remapped| &remapped.rules)
    }

    /// The layout in which these are all late rules, of which the new ones hold above `since`.
    ///
    /// # Panics
    ///
    /// The rules have not been [checked](super::seating::check_late).
    pub(crate) fn remapped(self: Arc<Self>, since: Hlc, rules: &[Rule]) -> Arc<Self> {
        let Some(new) = rules.get(self.late_rules().len()..).filter(|new| !new.is_empty()) else {
            return self;
        };
        let map = self.map().with(new).expect("late rules are checked where they arrive");
        let mut ranges = self.map().ranges_unlike(&map);
        ranges.extend(self.remapped.iter().flat_map(|remapped| &remapped.ranges).cloned());
        let mut next = self.with_map(map);
        next.remapped = Some(Arc::new(Remapped {
            since,
            before: self,
            rules: rules.to_vec(),
            ranges,
        }));
        Arc::new(next)
    }

    /// The layout after epochs with these starts and seatings, which must be all from the first
    /// decree on. A rebuilt cluster may have late rules before that.
    pub fn after<'a>(self: &Arc<Self>, epochs: impl IntoIterator<Item = (Hlc, &'a Seating)>) -> Arc<Self> {
        let own = self.seating().map_or(&[][..], |seating| &seating.late().placed);
        let begun = Arc::clone(self).remapped(Hlc::ZERO, own);
        let epochs = epochs.into_iter();
        epochs.fold(begun, |layout, (start, seating)| {
            layout.remapped(start, &seating.late().placed)
        })
    }

    /// The layouts before this one, each with the last time of its map, from the latest back.
    fn earlier(&self) -> impl Iterator<Item = (Hlc, &Arc<Self>)> {
        let all = std::iter::successors(self.remapped.as_deref(), |one| one.before.remapped.as_deref());
        all.map(|remapped| (remapped.since, &remapped.before))
    }

    /// A layout whose map is that of the records and snapshots at this time (L-4).
    #[inline]
    pub fn at(self: &Arc<Self>, time: Hlc) -> &Arc<Self> {
        let earlier = self.earlier().take_while(|(upto, _)| time <= *upto).last();
        let earlier = earlier.filter(|_| !self.is_planted(GroupBug::LatestMap));
        earlier.map_or(self, |(_, layout)| layout)
    }

    /// The first time above `time` after which another map holds.
    #[inline]
    pub fn next_change_above(&self, time: Hlc) -> Option<Hlc> {
        let ends = self.earlier().map(|(upto, _)| upto);
        ends.take_while(|upto| time < *upto).last()
    }

    /// Whether a footprint names keys that a late rule has placed.
    pub fn names_late_keys(&self, footprint: &Footprint) -> bool {
        let ranges = || self.remapped.iter().flat_map(|remapped| &remapped.ranges);
        let is_late = |key: &Key| !key.is_system() && ranges().any(|range| range.contains(key));
        let has_late = |scanned: &KeyRange| ranges().any(|range| !scanned.within(range).is_empty());
        self.remapped.is_some() && (footprint.named().any(is_late) || footprint.ranges.iter().any(has_late))
    }

    /// Notes in a transaction that names late keys which map has routed it. Returns whether it
    /// does.
    pub fn mark_rules(&self, transaction: &mut Transaction) -> bool {
        if !self.names_late_keys(&transaction.footprint) {
            return false;
        }
        let home = Route::of(transaction, self.map()).home;
        let placement = &mut transaction.header.placement;
        placement.home = Some(home);
        placement.late_rules = Some(self.late_rules().len() as u32);
        true
    }

    /// Whether a record at this time is void for the late rules of its epoch, which has this
    /// `seating`. A front that has yet to hear of that epoch can issue such a one (L-1, L-4).
    #[inline]
    pub fn voids(self: &Arc<Self>, time: Hlc, seating: Option<&Seating>, transaction: &Transaction) -> bool {
        let layout = self.at(time);
        let closed = seating.and_then(|seating| seating.late().closed.as_ref());
        let knows_rules = transaction.header.placement.late_rules == Some(layout.late_rules().len() as u32);
        let writes_closed = closed.is_some_and(|closed| closed.may_be_written_by(transaction, layout.map()));
        let has_other_map = layout.names_late_keys(&transaction.footprint) && !knows_rules;
        writes_closed && !self.is_planted(GroupBug::WritesWhileClosed) && !self.is_planted(GroupBug::FrontsTrusted)
            || has_other_map && !self.is_planted(GroupBug::RouteKept)
    }

    /// Gives a transaction whose home follows from its keys the home that the first map gives it,
    /// because an earlier record may have left its outcome there (L-5). `mark` adds the rest
    /// of its placement.
    pub fn keep_home(&self, transaction: &mut Transaction, mark: fn(&Self, &mut Transaction)) {
        if let Some((_, first)) = self.earlier().last()
            && self.names_late_keys(&transaction.footprint)
            && !self.is_planted(GroupBug::HomeMoves)
        {
            let mut before = transaction.clone();
            mark(first, &mut before);
            transaction.header.placement.home = Some(Route::of(&before, first.map()).home);
        }
    }
}

#[cfg(test)]
mod tests;
