//! Goes through every order of the events around one quorum read of a remote handle.
//!
//! The handle's machine is the production one. The three nodes are only what `testimony.rs` shows real
//! ones to be: a record is evaluated or seen only once two of them hold it, and nobody has seen a
//! row expire beyond their horizon. There is one write, whose row may have expired long ago.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_core::id::NodeId;
use plimsoll_core::query::ReadMode;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_engine::client::quorum_read::{
    Candidate, Dated, QuorumRead, ReadBug, Step, Verdict, Witnesses, testified_mode,
};
use plimsoll_protocol::node::witness::{Present, Testimony};

const WRITE: Hlc = Hlc::from_bits(10);
const EXPIRY: Hlc = Hlc::from_bits(20);
const HORIZON: Hlc = Hlc::from_bits(30);
const BEFORE: Monotonic = Monotonic(1);
const BEGAN: Monotonic = Monotonic(2);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Row {
    Old,
    New,
}

#[derive(Clone, Copy, Debug)]
enum Reading {
    Sent(ReadMode),
    /// A node has testified, and reads in this mode.
    At(usize, ReadMode, Testimony),
}

#[derive(Clone, Debug)]
struct State {
    holds: [bool; 3],
    has_evaluated: [bool; 3],
    expires: bool,
    /// Whether somebody has seen the write, and its row expire if it does, before the read began.
    was_seen: bool,
    witnesses: Witnesses,
    machine: QuorumRead<Row>,
    reading: Option<Reading>,
    asked: Vec<NodeId>,
}

fn testimony(place: usize, holds: bool) -> Testimony {
    let records = if holds { WRITE } else { Hlc::ZERO };
    Testimony {
        node: NodeId::new(place as u32 + 1),
        view: 1,
        quorum: 2,
        present: Present {
            records,
            horizon: HORIZON,
        },
    }
}

fn candidates() -> Vec<Candidate> {
    let candidate = |number| Candidate {
        node: NodeId::new(number),
        round_trip: Some(Duration::ZERO),
        rank: Some(number as usize),
    };
    (1..=3).map(candidate).collect()
}

fn is_stable(holds: [bool; 3]) -> bool {
    holds.iter().filter(|holds| **holds).count() >= 2
}

/// The read begins at any stage of the write, at a handle that knows its reader or does not.
fn beginnings(bug: Option<ReadBug>) -> Vec<State> {
    let state = |bits: u32| {
        let bit = |place: usize| bits >> place & 1 == 1;
        let (holds, has_evaluated) = ([0, 1, 2].map(bit), [3, 4, 5].map(bit));
        let was_seen = has_evaluated.contains(&true);
        let mut witnesses = Witnesses::default();
        bug.into_iter().for_each(|bug| witnesses.plant(bug));
        if bit(6) {
            let mut earlier = QuorumRead::begin(&mut witnesses, std::iter::empty(), candidates, BEFORE)?;
            earlier.step(|_| false);
            let (at, until) = (Hlc::ZERO, Hlc::MAX);
            earlier.on_result(
                &mut witnesses,
                Dated { found: (), at, until },
                Some(testimony(0, false)),
            );
        }
        let machine = QuorumRead::begin(&mut witnesses, std::iter::empty(), candidates, BEGAN)?;
        (!was_seen || is_stable(holds)).then_some(State {
            holds,
            has_evaluated,
            expires: bit(7),
            was_seen,
            witnesses,
            machine,
            reading: None,
            asked: Vec::new(),
        })
    };
    (0..1 << 8).filter_map(state).collect()
}

impl State {
    /// Takes the machine's steps until it waits, or has a verdict.
    fn verdict(&mut self) -> Option<Verdict<Row>> {
        loop {
            match self.machine.step(|_| false) {
                Step::Read(mode) => self.reading = Some(Reading::Sent(mode)),
                Step::Ask(node) => self.asked.push(node),
                Step::Wait => return None,
                Step::Done(verdict) => return Some(verdict),
            }
        }
    }

    /// What a node finds now, unless it must still wait.
    fn result(&self, place: usize, mode: ReadMode) -> Option<Dated<Row>> {
        let (found, at, until) = match self.has_evaluated[place] {
            true => (Row::New, WRITE, if self.expires { EXPIRY } else { Hlc::MAX }),
            false => (Row::Old, Hlc::ZERO, Hlc::MAX),
        };
        let waits = matches!(mode, ReadMode::After(bound) if bound.hlc > at);
        (!waits).then_some(Dated { found, at, until })
    }

    fn successors(&self) -> Vec<Self> {
        let mut all = Vec::new();
        let mut add = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            all.push(next);
        };
        for place in 0..3 {
            let now = testimony(place, self.holds[place]);
            if !self.holds[place] {
                add(&|next| next.holds[place] = true);
            }
            if !self.has_evaluated[place] && is_stable(self.holds) {
                add(&|next| next.has_evaluated[place] = true);
            }
            // A request that another read has sent may have come before the write.
            let answers = [(BEGAN, now), (BEFORE, testimony(place, false))];
            for (asked_at, answer) in answers.into_iter().filter(|_| self.asked.contains(&now.node)) {
                add(&|next| {
                    next.asked.retain(|node| *node != now.node);
                    next.machine
                        .on_testimony(&mut next.witnesses, now.node, asked_at, Some(answer));
                });
            }
            // After a failover, any node may get the read.
            if let Some(Reading::Sent(mode)) = self.reading {
                add(&|next| next.reading = Some(Reading::At(place, testified_mode(mode, Some(now)), now)));
            }
        }
        if let Some(Reading::At(place, mode, own)) = self.reading
            && let Some(dated) = self.result(place, mode)
        {
            add(&|next| {
                next.reading = None;
                next.machine.on_result(&mut next.witnesses, dated.clone(), Some(own));
            });
        }
        all
    }
}

/// The ways in which reads end, over all orders.
fn endings(bug: Option<ReadBug>) -> BTreeSet<&'static str> {
    let (mut open, mut seen, mut endings) = (beginnings(bug), BTreeSet::new(), BTreeSet::new());
    while let Some(mut state) = open.pop() {
        endings.insert(match state.verdict() {
            None if seen.insert(format!("{state:?}")) => {
                let successors = state.successors();
                assert!(!successors.is_empty(), "a read waits for ever: {state:#?}");
                open.extend(successors);
                continue;
            }
            None => continue,
            Some(Verdict::Admitted(Row::Old, _)) if state.was_seen => "stale",
            Some(Verdict::Admitted(Row::New, _)) if state.was_seen && state.expires => "expired",
            Some(Verdict::Admitted(..)) if state.machine.has_waited() => "second read",
            Some(Verdict::Admitted(..)) => "first read",
            Some(Verdict::FallBack | Verdict::TimedOut(_)) => "promise",
        });
    }
    endings
}

#[test]
fn a_quorum_read_sees_whatever_was_seen_before_it_began() {
    assert_eq!(endings(None), ["first read", "second read", "promise"].into());
}

#[test]
fn each_planted_bug_gives_a_wrong_result() {
    for (bug, wrong) in [
        (ReadBug::WitnessCountsTwice, "stale"),
        (ReadBug::EarlierTestimony, "stale"),
        (ReadBug::LastSkipsHorizon, "expired"),
    ] {
        assert!(endings(Some(bug)).contains(wrong), "{bug:?}");
    }
}
