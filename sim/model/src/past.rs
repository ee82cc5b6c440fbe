//! What a cluster may have said and done before all of its nodes stopped, as far as their logs
//! tell.
//!
//! The properties speak of promises, watermarks and answers, and none of these is in a log. The
//! most is taken that can have been: then whatever clients were really told is among it. The
//! protocol must keep all of it, as the nodes that start again know no more than the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::config::Membership;
use plimsoll_protocol::decree::{Ballot, Decree};

use crate::history::History;
use crate::property::Broken;
use crate::settings::Settings;

/// The entries of one node's log, in the order of their writing.
pub type Log = Vec<Arc<LogEntry>>;

/// The last epoch that the logs know of.
struct Last {
    epoch: Epoch,
    start: Hlc,
    coordinators: Vec<NodeId>,
}

/// The history of nodes that have stopped with these logs, by their numbers. *Given* who was in the
/// first epoch; the members have not changed since.
///
/// *Panics* when two logs have different records in one place.
pub fn history(logs: &[Log], genesis: &Membership) -> History {
    let mut history = History::default();
    let mut broken = Broken::default();
    for (node, entry) in entries(logs) {
        history.on_written(node, entry, &mut broken);
    }
    assert!(broken.is_empty(), "{broken}: two logs differ in a record");
    decided(logs).iter().for_each(|decree| history.on_decided(decree));
    // Not before: then every record that was found would lie below a promise.
    for (place, log) in logs.iter().enumerate() {
        history.promise(Settings::node_id(place), ceiling(log));
    }

    let decree = history.decrees.values().next_back().and_then(|decrees| decrees.first());
    let last = Last {
        epoch: decree.map_or(Epoch::FIRST, |decree| decree.epoch),
        start: decree.map_or(Hlc::ZERO, |decree| decree.start),
        coordinators: decree
            .map_or(&genesis.coordinators, |decree| &decree.coordinators)
            .clone(),
    };
    let watermark = highest_watermark(logs, &history, &last);
    let is_reached = |(epoch, _, hlc): &(Epoch, NodeId, Hlc)| *epoch == last.epoch && *hlc <= watermark;
    let reached = history.issued.keys().copied().filter(is_reached);
    let mut settled = Vec::new();
    for place in history.valid_before(last.epoch).chain(reached) {
        let (_, node, hlc) = place;
        settled.push((Timestamp { hlc, node }, history.issued[&place]));
    }
    settled.sort_unstable();
    history.watermarks.insert(last.epoch, watermark);
    history.answered = settled.iter().map(|(timestamp, _)| *timestamp).collect();
    history.settled = settled;
    history.settled_upto = watermark;
    history
}

fn entries(logs: &[Log]) -> impl Iterator<Item = (NodeId, &LogEntry)> {
    let places = logs.iter().enumerate();
    places.flat_map(|(place, log)| log.iter().map(move |entry| (Settings::node_id(place), &**entry)))
}

/// The persisted clock bound: nothing was issued, promised or acknowledged above.
fn ceiling(log: &Log) -> Hlc {
    let ceilings = log.iter().filter_map(|entry| match &**entry {
        LogEntry::Ceiling(ceiling) => Some(*ceiling),
        _ => None,
    });
    ceilings.max().unwrap_or_default()
}

/// The decrees for which a majority has voted, whether or not anybody has learnt of it.
fn decided(logs: &[Log]) -> Vec<Decree> {
    let mut votes: BTreeMap<(Epoch, Ballot), (&Decree, BTreeSet<NodeId>)> = BTreeMap::new();
    for (node, entry) in entries(logs) {
        if let LogEntry::Vote { epoch, acceptor } = entry
            && let Some((ballot, decree)) = &acceptor.accepted
        {
            let (_, voters) = votes.entry((*epoch, *ballot)).or_insert((decree, BTreeSet::new()));
            voters.insert(node);
        }
    }
    let votes = votes.into_values();
    let decided = votes.filter(|(_, voters)| voters.len() >= majority(logs.len()));
    decided.map(|(decree, _)| decree.clone()).collect()
}

/// The highest watermark that anybody can have computed in the last epoch.
fn highest_watermark(logs: &[Log], history: &History, last: &Last) -> Hlc {
    let stable = |coordinator: &NodeId| {
        let own = &logs[coordinator.number() as usize - 1];
        if !has_entered(own, last.epoch) {
            // It has promised nothing there.
            return Hlc::ZERO;
        }
        let mut reached: Vec<Hlc> = logs
            .iter()
            .map(|log| highest_position(log, history, last.epoch, *coordinator))
            .collect();
        reached.sort_unstable();
        reached[logs.len() - majority(logs.len())]
    };
    let lowest = last.coordinators.iter().map(stable).min();
    lowest.unwrap_or_default().max(last.start)
}

/// How far the node can have said at most that it holds a stream.
///
/// A vote on the end of the epoch is written together with the positions, and these stand still
/// from then on. A node that has not voted may have acknowledged promises up to its persisted clock
/// bound, which are not written, but none beyond a record that it lacks.
fn highest_position(log: &Log, history: &History, epoch: Epoch, coordinator: NodeId) -> Hlc {
    if !has_entered(log, epoch) {
        return Hlc::ZERO;
    }
    let (mut written, mut held, mut has_voted) = (Hlc::ZERO, BTreeSet::new(), false);
    for entry in log {
        match &**entry {
            LogEntry::Records {
                epoch: of_epoch,
                coordinator: of,
                records,
            } if (*of_epoch, *of) == (epoch, coordinator) => held.extend(records.iter().map(|record| record.hlc)),
            LogEntry::Held {
                epoch: of_epoch,
                positions,
            } if *of_epoch == epoch => {
                let position = positions.iter().find(|(of, _)| *of == coordinator);
                written = position.map_or(written, |(_, position)| written.max(*position));
            }
            LogEntry::Vote { epoch: of_epoch, .. } => has_voted |= *of_epoch == epoch,
            _ => {}
        }
    }
    if has_voted {
        return held.last().copied().unwrap_or_default().max(written);
    }
    let stream = (epoch, coordinator, Hlc::ZERO)..=(epoch, coordinator, Hlc::MAX);
    let mut issued = history.issued.range(stream).map(|((_, _, hlc), _)| *hlc);
    let lacked = issued.find(|hlc| !held.contains(hlc));
    lacked.map_or(Hlc::MAX, Hlc::prev).min(ceiling(log))
}

/// Whether the node has been in the epoch, or in a later one.
fn has_entered(log: &Log, epoch: Epoch) -> bool {
    let is_later = |entry: &Arc<LogEntry>| matches!(&**entry, LogEntry::Decree(decree) if decree.epoch >= epoch);
    epoch == Epoch::FIRST || log.iter().any(is_later)
}
