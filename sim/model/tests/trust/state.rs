//! The scenes and states of the model of held results.

use super::search::{Set, contains, select};

pub(super) const EPOCHS: usize = 3;
/// In a scene with a replacement, `JOINER` takes the seat of `LEAVER`.
pub(super) const LEAVER: usize = 2;
pub(super) const JOINER: usize = 3;
/// The member that has the scene's [`Fault`].
pub(super) const UNFIT: usize = LEAVER;

/// A marked record. All records have the same build.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) trusted: Set,
    /// The runner group. All runner groups are on the same nodes.
    pub(super) group: u8,
}

/// How far the replacement of a member has come when the records are issued.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    Planned,
    /// The root group has decided the seating, and the runner group has yet to follow.
    Seated,
    Complete,
}

/// Why a member that is still heard neither evaluates nor supplies results.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Its disk is hung or full, so it cannot promise either.
    Disk,
    Quarantine,
}

#[derive(Clone, Copy)]
pub(super) struct Scene {
    /// The size of a runner group.
    pub(super) size: usize,
    /// One or two. The second reads the first if they are in one group.
    pub(super) records: &'static [Record],
    pub(super) decrees: usize,
    /// Keeps a scene small: the consents and their decree are one step, and all replicas learn of
    /// their group's new membership at once.
    pub(super) is_coarse: bool,
    pub(super) power_cuts: u8,
    pub(super) has_snapshots: bool,
    /// The root group then has further members, which always consent and make up its majority.
    pub(super) has_groups: bool,
    /// Whether a group on other nodes waits for the outcomes.
    pub(super) has_partner: bool,
    pub(super) replacement: Option<Replacement>,
    /// The outage is then this fault of `UNFIT`. Until it begins, that member takes any step,
    /// whether or not the others believe that it can.
    pub(super) fault: Option<Fault>,
}

impl Scene {
    pub(super) fn nodes(&self) -> usize {
        self.size + self.replacement.is_some() as usize
    }

    pub(super) fn unfit(&self) -> Set {
        Set::from(self.fault.is_some()) << UNFIT
    }

    pub(super) fn members(&self, is_replaced: bool) -> Set {
        let first = (1 << self.size) - 1;
        if is_replaced {
            first & !(1 << LEAVER) | 1 << JOINER
        } else {
            first
        }
    }

    /// The first and the last membership that may have released a result.
    pub(super) fn memberships(&self, state: &State) -> [Set; 2] {
        let was_replaced = self.replacement == Some(Replacement::Complete);
        [self.members(was_replaced), self.members(state.latest().is_seated)]
    }

    pub(super) fn all_records(&self) -> Set {
        (1 << self.records.len()) - 1
    }

    /// The records of the same group before this one.
    pub(super) fn before(&self, record: usize) -> Set {
        select(record, |other| self.records[other].group == self.records[record].group)
    }

    pub(super) fn trusting(&self, node: usize) -> Set {
        select(self.records.len(), |record| {
            contains(self.records[record].trusted, node)
        })
    }

    pub(super) fn first(&self) -> State {
        let mut state = State::default();
        if self.replacement == Some(Replacement::Complete) {
            // A replica that has a record knows the membership under which it was issued.
            state.is_replaced = true;
            state.nodes.iter_mut().for_each(|node| node.knows_replacement = true);
        }
        state.epochs[0].is_seated = state.is_replaced || self.replacement == Some(Replacement::Seated);
        state
    }

    /// Sorts the nodes that the scene does not tell apart, and drops bounds that nobody can count.
    pub(super) fn canonical(&self, state: &State) -> State {
        let mut state = *state;
        for epoch in 0..state.epoch {
            if select(self.nodes(), |node| state.nodes[node].epoch <= epoch) == 0 {
                state
                    .nodes
                    .iter_mut()
                    .for_each(|node| node.told[epoch] = Bounds::default());
            }
        }
        let are_alike = self.replacement.is_none() && self.fault.is_none() && self.trusting(0) == self.trusting(LEAVER);
        state.nodes[..if are_alike { self.size } else { LEAVER }].sort_unstable();
        state
    }
}

/// Each bound is the set of the records that it has passed.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bounds {
    pub(super) result: Set,
    pub(super) evaluated: Set,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Node {
    /// The root epoch.
    pub(super) epoch: usize,
    pub(super) journal: Set,
    /// The durable result bound. The journal is synced that far.
    pub(super) stored: Set,
    /// The records whose outcome it has established, and may give to a partner.
    pub(super) released: Set,
    /// The records that it has passed durably, by a snapshot or a flush.
    pub(super) installed: Set,
    /// Whether it has consented in its epoch. A promise without consent only takes steps away.
    pub(super) has_promised: bool,
    pub(super) has_doubt: bool,
    /// Whether its result of the second record was computed over the writes of the first.
    pub(super) has_read_first: bool,
    pub(super) knows_replacement: bool,
    pub(super) is_deleted: bool,
    /// What it has told in each epoch, which others may hear at any later time or never.
    pub(super) told: [Bounds; EPOCHS],
}

impl Node {
    pub(super) fn passed(&self) -> Set {
        self.released | self.installed
    }
}

/// What the root group's decrees have decided up to the start of an epoch.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Epoch {
    pub(super) void: Set,
    pub(super) is_seated: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    pub(super) epoch: usize,
    /// The records whose voiding is proposed in this epoch.
    pub(super) proposed: Option<Set>,
    /// The records whose writes have taken effect anywhere, even through a later result.
    pub(super) applied: Set,
    /// The records that anyone has passed as void.
    pub(super) dropped: Set,
    pub(super) partner_passed: Set,
    pub(super) power_cuts: u8,
    /// Whether the runner group has changed its own membership.
    pub(super) is_replaced: bool,
    pub(super) epochs: [Epoch; EPOCHS],
    pub(super) nodes: [Node; 5],
}

impl State {
    pub(super) fn latest(&self) -> Epoch {
        self.epochs[self.epoch]
    }

    /// no record both takes effect and is void.
    pub(super) fn is_safe(&self) -> bool {
        self.applied & (self.latest().void | self.dropped) == 0
    }

    pub(super) fn decide(&mut self, next: Epoch) {
        self.epoch += 1;
        (self.epochs[self.epoch], self.proposed) = (next, None);
    }
}
