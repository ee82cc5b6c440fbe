//! I-4, I-5 and I-6: how epochs end.
//!
//! A decree is decided as soon as the disks of a majority hold votes for it with one ballot. It may
//! be that no node knows of it yet.

use super::{Invariant, Watcher};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::Acceptor;
use plimsoll_protocol::decree::{Answer, Ballot, Decree};
use plimsoll_protocol::node::Node;

impl Watcher {
    /// Notes that a member's vote on the end of an epoch has become durable.
    pub(super) fn on_vote(&mut self, place: usize, epoch: Epoch, acceptor: &Acceptor) {
        let Some(at) = self.epoch_place(epoch) else { return };
        let Self {
            epochs, nodes, found, ..
        } = self;
        let (seen, node) = (&mut epochs[at], &mut nodes[place]);
        let id = node.id;
        let part = &mut node.parts[at];
        part.promised = part.promised.max(acceptor.promised);
        if acceptor.is_fenced() {
            let durable = part.holdings.iter().map(|holding| holding.durable);
            part.fenced_at.get_or_insert_with(|| durable.collect());
        }
        let Some((ballot, decree)) = &acceptor.accepted else {
            return;
        };
        let (voted, voters) = seen
            .votes
            .entry(*ballot)
            .or_insert_with(|| (decree.clone(), Vec::new()));
        if voted != decree {
            found.add(Invariant::OneDecree, id, || two_decrees(*ballot, voted, decree));
            return;
        }
        if !voters.contains(&id) && seen.membership.is_member(id) {
            voters.push(id);
            if voters.len() == seen.majority() {
                self.on_decided(id, at, decree.clone());
            }
        }
    }

    /// Notes that the end of an epoch is decided. `node` is the node at whose step this became
    /// certain.
    fn on_decided(&mut self, node: NodeId, at: usize, decree: Decree) {
        if let Some(decided) = &self.epochs[at].decided {
            if *decided != decree {
                self.found.add(Invariant::OneDecree, node, || {
                    format!("{decree:?} is decided after {decided:?}")
                });
            }
            return;
        }
        self.check_start(node, at, &decree);
        self.check_cut(node, at, &decree);
        let place = self.place_of(node);
        self.finalize(place, at, |stream| decree.cut_of(stream.coordinator));
        let (membership, start) = (decree.membership(), decree.start);
        self.epochs[at].decided = Some(decree);
        if at + 1 == self.epochs.len() {
            self.begin_epoch(membership, start);
        }
    }

    /// Invariant I-6: the start lies above every cut and every watermark, and so above every record
    /// that is kept.
    fn check_start(&mut self, node: NodeId, at: usize, decree: &Decree) {
        let epoch = &self.epochs[at];
        // If a coordinator had resigned, its cut lies above every clock, and says nothing of time.
        let cuts = decree.cut.iter().map(|(_, cut)| *cut).filter(|cut| *cut != Hlc::MAX);
        let kept = epoch.streams.iter().map(|stream| {
            let count = stream.count_to(decree.cut_of(stream.coordinator));
            stream.issued[..count].last().map_or(Hlc::ZERO, |last| last.hlc)
        });
        let highest = cuts.chain(kept).chain([epoch.watermark, epoch.start]).max();
        let start = decree.start;
        if let Some(highest) = highest.filter(|highest| *highest >= start) {
            self.found.add(Invariant::Order, node, || {
                format!(
                    "{} starts at {start}, and a record, cut or watermark before is at {highest}",
                    decree.epoch
                )
            });
        }
    }

    /// Invariant I-4: the cut contains everything that any watermark has made final, and a
    /// majority's disks hold everything up to it.
    fn check_cut(&mut self, node: NodeId, at: usize, decree: &Decree) {
        let epoch = &self.epochs[at];
        for (slot, stream) in epoch.streams.iter().enumerate() {
            let cut = decree.cut_of(stream.coordinator);
            let count = stream.count_to(cut);
            if count < stream.final_count {
                self.found.add(Invariant::Cut, node, || {
                    format!(
                        "the cut {cut} of {} in {} voids {} records at or below the watermark {}",
                        stream.coordinator,
                        decree.ends(),
                        stream.final_count - count,
                        epoch.watermark
                    )
                });
            }
            let holds = |member: &&usize| self.nodes[**member].may_hold(at, slot, count);
            let holders = epoch.members.iter().filter(holds).count();
            if holders < epoch.majority() {
                self.found.add(Invariant::Cut, node, || {
                    format!(
                        "{holders} of {} disks hold {} in {} up to its cut {cut}",
                        epoch.membership.members.len(),
                        stream.coordinator,
                        decree.ends()
                    )
                });
            }
        }
    }

    /// Invariant I-5: a node installs what a majority has voted for, and nothing else.
    pub(super) fn on_installed(&mut self, place: usize, decree: &Decree) {
        let node = self.nodes[place].id;
        let Some(at) = self.epoch_place(decree.ends()) else {
            self.found.add(Invariant::OneDecree, node, || {
                format!("installs {}, and no decree has begun {}", decree.epoch, decree.ends())
            });
            return;
        };
        match &self.epochs[at].decided {
            Some(decided) if decided == decree => {}
            Some(decided) => self.found.add(Invariant::OneDecree, node, || {
                format!("installs {decree:?}, where {decided:?} was decided")
            }),
            None => {
                if !self.may_be_decided(at, decree) {
                    self.found.add(Invariant::OneDecree, node, || {
                        format!("installs {decree:?}, for which no majority has voted")
                    });
                }
                self.on_decided(node, at, decree.clone());
            }
        }
    }

    /// Whether a majority may have voted for `decree`. Every node whose disk was copied counts as a
    /// voter.
    fn may_be_decided(&self, at: usize, decree: &Decree) -> bool {
        let epoch = &self.epochs[at];
        let copied = epoch.members.iter().map(|member| &self.nodes[*member]);
        let copied: Vec<NodeId> = copied.filter(|node| node.is_copied).map(|node| node.id).collect();
        epoch.votes.values().any(|(voted, voters)| {
            let others = copied.iter().filter(|node| !voters.contains(node)).count();
            voted == decree && voters.len() + others >= epoch.majority()
        })
    }

    /// Checks a member's answer to a prepare.
    ///
    /// Invariant I-4: its positions are at or above what it has acknowledged, and its disk holds
    /// what they say. Invariant I-6: its clock is at or above everything that it has promised.
    pub(super) fn on_answer(&mut self, place: usize, epoch: Epoch, answer: &Answer) {
        let Some(at) = self.epoch_place(epoch) else { return };
        let (seen, node) = (&self.epochs[at], &self.nodes[place]);
        for (coordinator, position) in &answer.positions {
            let Some(slot) = seen.stream_place(*coordinator) else {
                continue;
            };
            let holding = node.parts[at].holdings[slot];
            let count = seen.streams[slot].count_to(*position);
            if count < holding.said_ever || count > holding.durable {
                self.found.add(Invariant::Cut, node.id, || {
                    format!(
                        "answers that it holds {count} records of {coordinator} in {epoch}; it has acknowledged {}, and its disk holds {}",
                        holding.said_ever, holding.durable
                    )
                });
            }
        }
        // An answer may wait for a frame until the next epoch, and leave beside its promises.
        let is_of_next = |decree: &Decree| node.run.epoch > at && node.promised > decree.start;
        if answer.clock < node.promised && !seen.decided.as_ref().is_some_and(is_of_next) {
            self.found.add(Invariant::Order, node.id, || {
                format!(
                    "answers with the clock {}, and has promised {}",
                    answer.clock, node.promised
                )
            });
        }
    }

    /// Invariant I-5: a restarted node knows only decrees that were decided, and has not forgotten
    /// its vote.
    pub(super) fn on_recovered_decrees(&mut self, place: usize, node: &Node) {
        for decree in node.decrees() {
            let at = self.epoch_place(decree.ends());
            let decided = at.and_then(|at| self.epochs[at].decided.as_ref());
            if decided != Some(decree) {
                self.found.add(Invariant::OneDecree, node.id(), || {
                    format!("restarts with {decree:?}, where {decided:?} was decided")
                });
            }
        }
        let (epoch, vote) = (node.membership().epoch, node.vote());
        if let Some(at) = self.epoch_place(epoch) {
            let promised = self.nodes[place].parts[at].promised;
            if vote.promised < promised {
                self.found.add(Invariant::OneDecree, node.id(), || {
                    format!(
                        "restarts with the ballot {}, and had durably promised {promised}",
                        vote.promised
                    )
                });
            }
        }
        self.on_vote(place, epoch, &vote.clone());
    }
}

fn two_decrees(ballot: Ballot, voted: &Decree, decree: &Decree) -> String {
    format!("votes for {decree:?} with the ballot {ballot}, with which another has voted for {voted:?}")
}
