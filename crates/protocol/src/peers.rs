//! The identities of the other nodes: whether a peer is the one that was met before, and still has
//! everything that it had acknowledged.
//!
//! A member that has lost its disk, or runs on an older copy of it, has forgotten what it
//! acknowledged and promised. If it still counted as the same member, it could help a majority to
//! decide against the decisions of another majority (invariant I-15). See
//! `docs/internals/protocol.md#node-identity`.
//!
//! So a node durably remembers three things of every peer: the storage, the latest run, and the
//! last write that the peer told of. It takes nothing from a peer that cannot be the same. Each
//! start of a storage has a higher run number. So if a node and a copy of it both run, one of them
//! is recognised.
//!
//! Tests: here, and `tests/identity.rs`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use super::hello::{Acquaintance, Hello, Reception, Run, Unwelcome};
use super::{Bug, Planted, SyncMark};
use plimsoll_core::id::NodeId;
use plimsoll_core::limits::ACQUAINTANCES_MAX;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::{Hlc, Monotonic};

/// For how long after its last hello a run counts as running. An idle node sends one each second.
const RUNNING_FOR: Duration = Duration::from_secs(2);

/// All peers that this node ever met.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Peers {
    known: BTreeMap<NodeId, Peer>,
    /// The peers from which nothing is taken, with the run that was refused.
    refused: BTreeMap<NodeId, (Run, Unwelcome)>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Peer {
    met: Acquaintance,
    /// The note of its run is not durable here until this mark has come back.
    noted_with: Option<SyncMark>,
    /// Two processes use its identity.
    is_twice: bool,
    /// The last hello of its run: what its clock showed, and when the hello came.
    heard: Option<(Monotonic, Monotonic)>,
}

/// The result of a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Met {
    /// The peer is the one that is known.
    Again,
    /// A new peer, or a new run of a known one. The caller must write this under the mark that it
    /// gave. Until it is durable, nothing that the peer says is used.
    Anew(Acquaintance),
    /// The note of the peer is not durable yet, or there is no room for another peer.
    Pending,
}

impl Peers {
    /// The peers that were met before the node started.
    pub(crate) fn recover(met: impl IntoIterator<Item = Acquaintance>) -> Self {
        let peer = |met: Acquaintance| Peer {
            met,
            noted_with: None,
            is_twice: false,
            heard: None,
        };
        Self {
            known: met.into_iter().map(|met| (met.node, peer(met))).into_map(),
            refused: BTreeMap::new(),
        }
    }

    /// Takes in a hello. What must be written is written under `mark`.
    ///
    /// It fails if the peer is not the one that is known. Nothing that it says may be used then.
    pub(crate) fn on_hello(
        &mut self,
        node: NodeId,
        hello: &Hello,
        mark: SyncMark,
        (now, time): (Monotonic, Hlc),
        planted: Planted,
    ) -> Result<Met, Unwelcome> {
        let judged = self.judge(node, hello, now, planted);
        match judged {
            Err(why) => {
                self.refuse(node, hello.run, why);
                Err(why)
            }
            Ok(is_new) => {
                if is_new {
                    if self.known.len() >= ACQUAINTANCES_MAX && !self.known.contains_key(&node) {
                        return Ok(Met::Pending);
                    }
                    let known = self.known.get(&node).map(|peer| peer.met);
                    let met = Acquaintance {
                        node,
                        storage: hello.storage,
                        met: known.map_or(time, |known| known.met),
                        run: hello.run,
                        began: hello.began,
                        written: known.map_or(hello.written, |known| known.written.max(hello.written)),
                    };
                    let noted_with = Some(mark);
                    let heard = Some((hello.sent, now));
                    let peer = Peer {
                        met,
                        noted_with,
                        is_twice: false,
                        heard,
                    };
                    self.known.insert(node, peer);
                    return Ok(Met::Anew(met));
                }
                self.refused.remove(&node);
                let peer = self.known.get_mut(&node).expect("who is not new is known");
                peer.met.written = peer.met.written.max(hello.written);
                // Frames may overtake each other.
                if peer.heard.is_none_or(|(sent, _)| hello.sent >= sent) {
                    peer.heard = Some((hello.sent, now));
                }
                Ok(if peer.noted_with.is_none() {
                    Met::Again
                } else {
                    Met::Pending
                })
            }
        }
    }

    /// Returns whether the peer, or its run, is new.
    fn judge(&mut self, node: NodeId, hello: &Hello, now: Monotonic, planted: Planted) -> Result<bool, Unwelcome> {
        let Some(peer) = self.known.get_mut(&node) else {
            return Ok(true);
        };
        let Acquaintance {
            storage, run, written, ..
        } = peer.met;
        if storage != hello.storage {
            if planted.is(Bug::StorageUnchecked) {
                return Ok(true);
            }
            let (known, found) = (storage, hello.storage);
            return Err(Unwelcome::Storage { known, found });
        }
        let is_older = hello.began < written && !planted.is(Bug::CeilingUnremembered);
        let is_running = peer.heard.is_some_and(|(_, at)| now.since(at) < RUNNING_FOR);
        match hello.run.number.cmp(&run.number) {
            Ordering::Less if planted.is(Bug::RunUnchecked) => Ok(false),
            Ordering::Less => Err(Unwelcome::Superseded {
                run: hello.run.number,
                latest: run.number,
            }),
            // A copy from before the last start of the original has that start's number.
            Ordering::Equal if hello.run.session != run.session && is_older && !is_running && !peer.is_twice => {
                let began = hello.began;
                Err(Unwelcome::Restored { began, written })
            }
            Ordering::Equal => {
                peer.is_twice |= hello.run.session != run.session && !planted.is(Bug::RunUnchecked);
                if peer.is_twice {
                    Err(Unwelcome::Twice)
                } else {
                    Ok(false)
                }
            }
            Ordering::Greater if is_older => {
                let began = hello.began;
                Err(Unwelcome::Restored { began, written })
            }
            Ordering::Greater => Ok(true),
        }
    }

    /// Takes in the list of nodes that another member has met. Returns the new entries, which must
    /// be written under `mark`, like those of peers that come themselves.
    pub(crate) fn on_told(&mut self, own: NodeId, told: &[Acquaintance], mark: SyncMark) -> Vec<Acquaintance> {
        let mut news = Vec::new();
        for told in told.iter().filter(|told| told.node != own) {
            let is_full = self.known.len() >= ACQUAINTANCES_MAX;
            let known = self.known.get(&told.node).map(|peer| peer.met);
            let met = match known {
                None if is_full => continue,
                None => *told,
                Some(known) if known.storage != told.storage => {
                    match (told.met, told.storage) < (known.met, known.storage) {
                        true => *told,
                        false => continue,
                    }
                }
                Some(known) => known.joined(*told),
            };
            let is_new = known.is_none_or(|known| (known.storage, known.run) != (met.storage, met.run));
            if !is_new {
                self.known.get_mut(&told.node).expect("it is known").met = met;
                continue;
            }
            let is_twice = known.is_some_and(|known| known.run.number == told.run.number && known.run != told.run);
            let peer = Peer {
                met,
                noted_with: Some(mark),
                is_twice,
                heard: None,
            };
            self.known.insert(told.node, peer);
            news.push(met);
        }
        news
    }

    /// Notes that nothing is used that this run of `node` says. The last hello decides how a peer
    /// is taken. If a late hello of an earlier run leads to a refusal, the next hello of the
    /// current run corrects that.
    pub(crate) fn refuse(&mut self, node: NodeId, run: Run, why: Unwelcome) {
        self.refused.insert(node, (run, why));
    }

    /// Notes that everything up to `mark` is durable. Returns the peers whose messages are used
    /// from now on.
    pub(crate) fn on_persisted(&mut self, mark: SyncMark) -> Vec<NodeId> {
        let waiting = self.known.iter_mut();
        let noted = waiting.filter_map(|(node, peer)| peer.noted_with.take_if(|noted| *noted <= mark).map(|_| *node));
        noted.collect()
    }

    /// All notes on peers, which must survive a restart.
    pub(crate) fn acquaintances(&self) -> impl Iterator<Item = Acquaintance> {
        self.known.values().map(|peer| peer.met)
    }

    /// How this node takes `node`, as it says in its hellos.
    pub(crate) fn reception(&self, node: NodeId, now: Monotonic) -> Reception {
        if let Some((run, why)) = self.refused.get(&node) {
            return Reception::Refused { run: *run, why: *why };
        }
        let known = self.known.get(&node).filter(|peer| peer.noted_with.is_none());
        let heard = known.and_then(|peer| Some((peer.met.run, peer.heard?)));
        match heard {
            Some((run, (sent, at))) => Reception::Taken {
                run,
                sent,
                held_us: now.since(at).as_micros() as u64,
            },
            None => Reception::Unheard,
        }
    }

    /// When the last hello of `node` itself was accepted; `None` if there was none in this run.
    pub(crate) fn heard_at(&self, node: NodeId) -> Option<Monotonic> {
        self.known.get(&node)?.heard.map(|(_, at)| at)
    }

    /// Whether this node takes nothing from `node`.
    pub(crate) fn is_refused(&self, node: NodeId) -> bool {
        self.refused.contains_key(&node)
    }

    /// The peers from which this node takes nothing, ascending, and why.
    pub(crate) fn refused(&self) -> impl Iterator<Item = (NodeId, Unwelcome)> {
        self.refused.iter().map(|(node, (_, why))| (*node, *why))
    }
}

#[cfg(test)]
mod tests {
    use super::super::hello::Chain;
    use super::super::testing::{hlc, node};
    use super::*;
    use plimsoll_core::id::{Epoch, StorageId};
    use plimsoll_core::time::WallTime;

    const NOW: Monotonic = Monotonic(5);

    fn hello(storage: u128, run: u64, session: u64, began: u64) -> Hello {
        Hello {
            genesis: Chain::default(),
            epoch: Epoch::FIRST,
            chain: Chain::default(),
            storage: StorageId::new(storage),
            run: Run { number: run, session },
            began: SyncMark(began),
            written: SyncMark(began),
            wall: WallTime(0),
            sent: Monotonic(1),
            reception: Reception::Unheard,
        }
    }

    fn meet(peers: &mut Peers, hello: &Hello) -> Result<Met, Unwelcome> {
        peers.on_hello(node(2), hello, SyncMark(1), (NOW, hlc(7)), Planted::default())
    }

    /// Knows node 2 with storage 1 in run 3, in which the node has told of write 50.
    fn peers() -> Peers {
        let mut peers = Peers::default();
        let first = hello(1, 3, 30, 10);
        assert!(matches!(meet(&mut peers, &first), Ok(Met::Anew(_))));
        assert_eq!(meet(&mut peers, &first), Ok(Met::Pending));
        assert_eq!(peers.reception(node(2), NOW), Reception::Unheard, "not durable yet");
        assert_eq!(peers.on_persisted(SyncMark(1)), [node(2)]);
        assert_eq!(meet(&mut peers, &first), Ok(Met::Again));
        let written = SyncMark(50);
        assert_eq!(meet(&mut peers, &Hello { written, ..first }), Ok(Met::Again));
        peers
    }

    #[test]
    fn a_peer_with_another_disk_an_older_copy_or_an_older_run_is_refused_and_says_why() {
        for restarted in [false, true] {
            let mut peers = peers();
            if restarted {
                peers = Peers::recover(peers.acquaintances().collect::<Vec<_>>());
            }
            let refused = |hello| meet(&mut peers.clone(), &hello).expect_err("it is another");
            assert!(matches!(refused(hello(2, 9, 1, 99)), Unwelcome::Storage { .. }));
            assert!(matches!(refused(hello(1, 4, 1, 49)), Unwelcome::Restored { .. }));
            assert!(matches!(
                refused(hello(1, 2, 1, 99)),
                Unwelcome::Superseded { run: 2, latest: 3 }
            ));
            assert!(matches!(meet(&mut peers, &hello(1, 4, 1, 50)), Ok(Met::Anew(_))));
        }
    }

    #[test]
    fn who_has_met_only_the_new_disk_learns_from_the_others_that_it_is_none() {
        let mut newcomer = Peers::default();
        let late = (NOW, hlc(100));
        let wiped = hello(2, 1, 1, 0);
        newcomer
            .on_hello(node(2), &wiped, SyncMark(1), late, Planted::default())
            .unwrap();
        let told: Vec<_> = peers().acquaintances().collect();
        assert_eq!(newcomer.on_told(node(9), &told, SyncMark(2)), told);
        assert_eq!(newcomer.on_told(node(9), &told, SyncMark(3)), [], "that is known");
        assert!(matches!(meet(&mut newcomer, &wiped), Err(Unwelcome::Storage { .. })));
        // The wrong notes of the new node mislead no other node.
        let believed = Acquaintance {
            storage: StorageId::new(2),
            met: hlc(100),
            ..told[0]
        };
        assert_eq!(peers().on_told(node(8), &[believed], SyncMark(2)), []);
    }

    #[test]
    fn who_was_away_takes_an_older_copy_in_and_neither_misleads_the_others_nor_stays_misled() {
        let mut knowing = peers();
        let copy = hello(1, 4, 1, 49);
        assert!(matches!(meet(&mut knowing, &copy), Err(Unwelcome::Restored { .. })));
        let before = Acquaintance {
            written: SyncMark(20),
            ..knowing.acquaintances().next().unwrap()
        };
        let mut away = Peers::recover([before]);
        assert!(
            matches!(meet(&mut away, &copy), Ok(Met::Anew(_))),
            "it does not know better"
        );
        let told: Vec<_> = away.acquaintances().collect();
        assert_eq!(knowing.on_told(node(8), &told, SyncMark(2)), []);
        assert!(matches!(meet(&mut knowing, &copy), Err(Unwelcome::Restored { .. })));
        let told: Vec<_> = knowing.acquaintances().collect();
        assert_eq!(away.on_told(node(9), &told, SyncMark(3)).len(), 1);
        assert!(matches!(meet(&mut away, &copy), Err(Unwelcome::Restored { .. })));
    }

    #[test]
    fn of_a_node_and_its_copy_nothing_is_taken_until_one_of_them_starts_again() {
        let mut peers = peers();
        assert_eq!(meet(&mut peers, &hello(1, 3, 31, 10)), Err(Unwelcome::Twice));
        assert_eq!(meet(&mut peers, &hello(1, 3, 30, 10)), Err(Unwelcome::Twice));
        assert!(matches!(peers.reception(node(2), NOW), Reception::Refused { .. }));
        assert!(matches!(meet(&mut peers, &hello(1, 4, 1, 60)), Ok(Met::Anew(_))));
        peers.on_persisted(SyncMark(1));
        assert_eq!(meet(&mut peers, &hello(1, 4, 1, 60)), Ok(Met::Again));
        assert_eq!(peers.refused().count(), 0);
    }
}
