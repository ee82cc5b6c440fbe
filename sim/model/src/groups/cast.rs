//! The cluster that a seed draws: its layout, its clocks and its time constants.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_core::groups::{GroupId, GroupMap, Layout, Rule};
use plimsoll_core::id::NodeId;
use plimsoll_protocol::config::{NodeConfig, Profile, Start};

use super::calls::{KEYS, range};
use super::machine::Machine;
use crate::dice::Dice;
use crate::settings::Settings;

/// Ticks are long, so that a walk spends its steps on calls and faults.
pub(super) const TICK_MS: u64 = 100;

/// The machines of a walk, before they start.
pub(super) struct Cast {
    pub(super) layout: Layout,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    /// A front with a slow clock, which is soon cut off from the other fronts. It still
    /// issues in a group that they do not hold. Only the root group then keeps real time, and
    /// chance alone hardly ever arranges this.
    pub(super) laggard: Option<NodeId>,
    /// The nodes that have an edited thunk: one that holds two groups, or all members of one group.
    pub(super) edited: Vec<NodeId>,
}

impl Cast {
    pub(super) fn draw(seed: u64, dice: &mut Dice) -> Self {
        let laggard = (seed % 8 == 3).then(|| Settings::node_id(0));
        let (layout, edited) = match seed % 32 {
            14 => (overlapping_layout(), 4..5),
            15 => (split_layout(), 3..6),
            _ if seed % 8 == 5 => (zoned_layout(dice), 0..0),
            _ => (laggard.map_or_else(|| draw_layout(dice), |_| split_layout()), 0..0),
        };
        // Nodes that ask each other agree on the time. Only the others keep their clocks apart.
        let start = if dice.below(3) < 2 && laggard.is_none() || layout.seating().is_some() {
            Start::Asking
        } else {
            Start::AtOnce
        };
        let (profile, apart_ms) = (profile(dice.pick(&[500, usize::MAX])), dice.pick(&[1, 3_000]));
        let mut machines = BTreeMap::new();
        for config in (0..6).map(|place| Settings::default().node_config(place)) {
            let (id, profile, seed) = (config.id, profile.clone(), dice.below(1 << 60));
            let mut machine = Machine::new(NodeConfig {
                start,
                profile,
                seed,
                ..config
            });
            (machine.ahead_ms, machine.pace_us) = (dice.below(apart_ms), 998 + dice.below(5));
            if let Some(laggard) = laggard {
                machine.ahead_ms = if id == laggard { 0 } else { 3_000 };
            }
            if layout.fronts().contains(&id) || !layout.held_by(id).is_empty() {
                machines.insert(id, machine);
            }
        }
        Self {
            layout,
            machines,
            laggard,
            edited: edited.map(Settings::node_id).collect(),
        }
    }
}

/// The fronts hold the first group, and three other nodes hold the second.
fn split_layout() -> Layout {
    layout(2, |group| {
        if group > GroupId::FIRST { 3..6 } else { 0..3 }
            .map(Settings::node_id)
            .collect()
    })
}

/// The fifth node holds both groups, at different places in their lists.
fn overlapping_layout() -> Layout {
    layout(2, |group| {
        [[0, 1, 2], [0, 3, 4], [1, 4, 5]][group.number() as usize]
            .map(Settings::node_id)
            .to_vec()
    })
}

/// Two or three groups in three zones, as in a cluster of processes. Only these take late rules.
fn zoned_layout(dice: &mut Dice) -> Layout {
    let (groups, nodes) = (
        dice.pick(&[2, 3]),
        Vec::from_iter((0..dice.pick(&[3, 6, 6])).map(Settings::node_id)),
    );
    let dealt = layout(groups, |_| nodes.clone());
    Layout::zoned(dealt.map().clone(), &nodes, 3).expect("the zones have one size")
}

/// Two to four groups. One layout in four is uniform.
fn draw_layout(dice: &mut Dice) -> Layout {
    let (groups, is_uniform) = (dice.pick(&[2, 3, 3, 4]), dice.one_in(4));
    let nodes = dice.pick(if is_uniform { &[1, 2, 3, 3] } else { &[3, 4, 6, 6] });
    let members = |_| {
        let mut members = Vec::from_iter((0..nodes).map(Settings::node_id));
        members.sort_by_cached_key(|_| dice.below(1_000));
        members.truncate(if is_uniform {
            nodes
        } else {
            dice.pick(&[1, 2, 3, 3, 3, 3])
        });
        members
    };
    layout(groups, members)
}

/// So many groups, among which the keys take turns.
fn layout(groups: u32, members: impl FnMut(GroupId) -> Vec<NodeId>) -> Layout {
    let rules = (0..KEYS).map(|key| Rule::in_group(range(key, 1), 1 + u32::from(key) % groups));
    GroupMap::new(groups, rules)
        .and_then(|map| Layout::new(map, members))
        .expect("each group has members")
}

fn profile(records_kept_bytes: usize) -> Profile {
    let tick = Duration::from_millis(TICK_MS);
    Profile {
        active_tick: tick,
        idle_tick: tick * 3,
        calm_tick: tick * 3,
        clock_offset_max: tick * 50,
        retransmit_min: tick * 2,
        gap_grace: tick / 2,
        fetch_after: tick * 3,
        suspect_after: tick * 20,
        records_kept_bytes,
        ..Profile::lan()
    }
}
