//! Which node has which code: what nodes declare, how they exchange it, and what follows for a
//! transaction.
//!
//! Every node declares its thunks under a stamp of its clock. A later stamp replaces an earlier
//! one, over restarts too. Nodes keep each other's declarations, and carry those of third nodes, as
//! they carry rows. Every message also says which stamp its sender knows of each node. So a node
//! sends a declaration to a peer until the peer says that it knows it. Then these messages end, and
//! an idle cluster sends none. They travel on frames that leave anyway.
//!
//! The result is advice: a transaction is better not issued if some member cannot evaluate it. No
//! invariant depends on it. A member that meets unknown code nevertheless stops before it, and
//! harms no other node. `docs/internals/deploys.md#code-declarations` says which members count,
//! and why.

use std::collections::BTreeMap;

use super::config::Profile;
use super::message::{Declaration, Declared, DeclaredBuild};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::limits::DECLARED_BYTES_MAX;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_core::transaction::{ThunkId, hash_of_name};

/// The size of a declaration, or of a thunk in one, without names.
const FIXED_BYTES: usize = 16;

/// How often the pause between two attempts to tell a peer the same is doubled at most.
const BACK_OFF_MAX: u32 = 6;

/// What is known of the code of all nodes. A node takes no part in the exchange before it is told
/// its own code.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Declarations {
    own: NodeId,
    /// What this node declares as soon as the clock gives a stamp.
    unstamped: Option<Vec<ThunkId>>,
    /// The thunk that keeps this node from evaluating.
    blocked: Option<ThunkId>,
    /// The last declaration of each node, this one included.
    known: BTreeMap<NodeId, Declaration>,
    /// Thunks that all of these have, sorted by the hashes of their names. A transaction of one
    /// needs no look at each node.
    common: Vec<(u64, ThunkId)>,
    /// Where the hashes with each first byte begin among those.
    common_from: [u16; 256],
    /// The build of each node that has declared one, and how many switches it has applied.
    builds: BTreeMap<NodeId, (Build, u32)>,
    peers: BTreeMap<NodeId, Told>,
    /// When this process last came to hear a majority.
    pub(crate) begun_at: Monotonic,
}

/// What a peer knows, according to its own messages.
#[derive(Clone, Debug, Default, Hash)]
struct Told {
    stamps: BTreeMap<NodeId, Hlc>,
    /// Whether these were seen to cover all declarations here. Then a frame needs no look at them.
    knows_all: bool,
    /// The peer has sent a declaration, and waits for the confirmation.
    is_owed: bool,
    /// When to send it again what it does not seem to know.
    say_at: Monotonic,
    /// How often that was sent since the peer last learned something.
    attempts: u32,
}

/// What the declarations say of a transaction's code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every member that counts has the code, or this node takes no part in the exchange.
    Known,
    /// A member that counts has not declared its code yet, as far as is known here.
    Awaited,
    /// These members have declared their code, and it does not include the thunk.
    Lacking { thunk: ThunkId, nodes: Vec<NodeId> },
}

impl Declarations {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            unstamped: None,
            blocked: None,
            known: BTreeMap::new(),
            common: Vec::new(),
            common_from: [0; 256],
            builds: BTreeMap::new(),
            peers: BTreeMap::new(),
            begun_at: Monotonic(0),
        }
    }

    /// Notes that this node has this build and these thunks from now on, ascending.
    pub(crate) fn declare(&mut self, thunks: Vec<ThunkId>, build: Option<DeclaredBuild>) {
        self.note_build(self.own, build);
        let own = self.known.get(&self.own);
        let is_declared = own.is_some_and(|own| own.thunks == thunks && own.build == build);
        if self.unstamped.is_some() || !is_declared {
            self.unstamped = Some(thunks);
        }
    }

    fn note_build(&mut self, node: NodeId, declared: Option<DeclaredBuild>) {
        match declared {
            Some(DeclaredBuild { build, switches }) => self.builds.insert(node, (build, switches)),
            None => self.builds.remove(&node),
        };
    }

    pub(crate) fn build_of(&self, node: NodeId) -> Option<(Build, u32)> {
        self.builds.get(&node).copied()
    }

    /// The builds of all nodes, each with the number of switches that its node has applied.
    pub(crate) fn builds(&self) -> impl Iterator<Item = (Build, u32)> {
        self.builds.values().copied()
    }

    /// Whether a node takes the results of a record of this build from others.
    pub(crate) fn follows(&self, node: NodeId, build: Option<Build>) -> bool {
        build.is_some_and(|build| self.build_of(node).is_some_and(|(own, _)| own != build))
    }

    /// The same for this node.
    pub(crate) fn is_foreign(&self, build: Option<Build>) -> bool {
        self.follows(self.own, build)
    }

    /// Whether this node has declared `thunk`, or is about to.
    pub(crate) fn has(&self, thunk: &ThunkId) -> bool {
        let declared = self.known.get(&self.own).map(|declaration| &declaration.thunks);
        if declared.is_some() && self.unstamped.is_none() && self.is_common(thunk) {
            return true;
        }
        let own = self.unstamped.as_ref().or(declared);
        own.is_some_and(|thunks| thunks.binary_search(thunk).is_ok())
    }

    /// Notes which thunk keeps this node from evaluating, or that none does.
    pub(crate) fn on_blocked(&mut self, blocked: Option<&ThunkId>) {
        if self.blocked.as_ref() == blocked {
            return;
        }
        self.blocked = blocked.cloned();
        if let (None, Some(own)) = (&self.unstamped, self.known.get(&self.own)) {
            self.unstamped = Some(own.thunks.clone());
        }
    }

    /// Whether there is something to declare.
    pub(crate) fn wants_stamp(&self) -> bool {
        self.unstamped.is_some()
    }

    /// Declares what there is to declare. `stamp` is a value of the clock above every earlier
    /// stamp.
    pub(crate) fn stamp(&mut self, stamp: Hlc) {
        let Some(thunks) = self.unstamped.take() else {
            return;
        };
        let (node, blocked) = (self.own, self.blocked.clone());
        let declaration = Declaration {
            node,
            stamp,
            thunks,
            blocked,
            build: self
                .build_of(node)
                .map(|(build, switches)| DeclaredBuild { build, switches }),
        };
        let before = self.keep(declaration);
        assert!(before.is_none_or(|before| before.stamp < stamp), "a stamp twice");
        self.peers.values_mut().for_each(Told::hasten);
    }

    /// Keeps a newer declaration of a node, and returns the one before.
    fn keep(&mut self, declaration: Declaration) -> Option<Declaration> {
        self.note_build(declaration.node, declaration.build);
        let thunks = declaration.thunks.iter();
        self.common = thunks
            .map(|thunk| (hash_of_name(thunk.name.as_bytes()), thunk.clone()))
            .collect();
        let before = self.known.insert(declaration.node, declaration);
        for known in self.known.values() {
            self.common
                .retain(|(_, thunk)| known.thunks.binary_search(thunk).is_ok());
        }
        self.common.sort_unstable();
        for (first, from) in (0..).zip(&mut self.common_from) {
            let below = self.common.partition_point(|(hash, _)| hash >> 56 < first);
            *from = below.try_into().unwrap_or(u16::MAX);
        }
        self.peers.values_mut().for_each(|told| told.knows_all = false);
        before
    }

    /// Takes in what `from` has declared. Returns whether `from` waits for a confirmation.
    ///
    /// `is_kept` selects the nodes whose declarations are kept, besides that of `from` itself.
    pub(crate) fn on_declared(&mut self, from: NodeId, declared: Declared, is_kept: impl Fn(NodeId) -> bool) -> bool {
        if !self.takes_part() {
            return false;
        }
        let is_owed = !declared.declarations.is_empty();
        for declaration in declared.declarations {
            let node = declaration.node;
            let is_new = self
                .known
                .get(&node)
                .is_none_or(|known| known.stamp < declaration.stamp);
            if node != self.own && (node == from || is_kept(node)) && is_new {
                self.keep(declaration);
            }
        }
        let told = self.peers.entry(from).or_default();
        told.is_owed |= is_owed;
        told.learn(from, declared.known);
        is_owed
    }

    /// What `peer` should be told now, if anything. The declarations of `members`, which are
    /// ascending, are carried to it.
    pub(crate) fn message_for(
        &mut self,
        peer: NodeId,
        epoch: Epoch,
        members: &[NodeId],
        now: Monotonic,
        profile: &Profile,
    ) -> Option<Declared> {
        if !self.takes_part() {
            return None;
        }
        let told = self.peers.entry(peer).or_default();
        let mut declarations = Vec::new();
        if now >= told.say_at && !told.knows_all {
            let knows = |(node, known): (_, &Declaration)| told.stamps.get(node) >= Some(&known.stamp);
            told.knows_all = self.known.iter().all(knows);
            let (own, mut bytes) = (self.own, 0);
            let is_carried = |node: NodeId| node == own || members.binary_search(&node).is_ok();
            let unknown = self.known.values().filter(|declaration| {
                let known = told.stamps.get(&declaration.node);
                declaration.node != peer
                    && is_carried(declaration.node)
                    && known.is_none_or(|known| *known < declaration.stamp)
            });
            for declaration in unknown {
                bytes += bytes_of(declaration);
                if bytes > DECLARED_BYTES_MAX && !declarations.is_empty() {
                    break;
                }
                declarations.push(declaration.clone());
            }
        }
        if declarations.is_empty() && !told.is_owed {
            return None;
        }
        if !declarations.is_empty() {
            // An answer that comes quickly still takes longer than the shortest pause. A peer that
            // is away is sent the message only now and then.
            let pause = profile.suspect_after / 8 * (1 << told.attempts.min(BACK_OFF_MAX));
            told.say_at = now.plus(pause.min(profile.retransmit_max));
            told.attempts += 1;
        }
        told.is_owed = false;
        Some(Declared {
            epoch,
            declarations,
            known: self.known.values().map(|known| (known.node, known.stamp)).collect(),
        })
    }

    /// Judges a transaction that needs the code `required`. `present` are the members that count.
    pub(crate) fn judge(
        &self,
        required: impl Iterator<Item = ThunkId>,
        present: impl Iterator<Item = NodeId> + Clone,
    ) -> Verdict {
        if !self.takes_part() {
            return Verdict::Known;
        }
        for thunk in required.filter(|thunk| !self.is_common(thunk)) {
            let nodes = self.lacking(&thunk, present.clone());
            if !nodes.is_empty() {
                return Verdict::Lacking { thunk, nodes };
            }
        }
        match self.awaits(present) {
            true => Verdict::Awaited,
            false => Verdict::Known,
        }
    }

    /// Whether every node that has declared its code has `thunk`.
    #[inline]
    pub(crate) fn is_common(&self, thunk: &ThunkId) -> bool {
        let hash = hash_of_name(thunk.name.as_bytes());
        let from = self.common_from[(hash >> 56) as usize];
        let mut candidates = self.common[from.into()..]
            .iter()
            .take_while(|(other, _)| *other <= hash);
        candidates.any(|(other, common)| *other == hash && thunk.is(common))
    }

    /// The members that have declared their code without this thunk. `present` are the members that
    /// count.
    pub(crate) fn lacking(&self, thunk: &ThunkId, present: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let lacks = |node: &NodeId| {
            self.known.get(node).is_some_and(|declaration| {
                // A node that is stopped by this thunk has met it already. Refusing further
                // transactions of this thunk would not help that node.
                declaration.thunks.binary_search(thunk).is_err() && declaration.blocked.as_ref() != Some(thunk)
            })
        };
        present.filter(lacks).collect()
    }

    /// The thunks that stand for the definitions of a node's tables.
    pub(crate) fn tables_of(&self, node: NodeId) -> Option<impl Iterator<Item = &ThunkId>> {
        let thunks = self.known.get(&node)?.thunks.iter();
        Some(thunks.filter(|thunk| thunk.name.starts_with(MAINTENANCE_PREFIX)))
    }

    /// Whether `node` has declared `thunk`.
    pub(crate) fn is_declared_by(&self, node: NodeId, thunk: &ThunkId) -> bool {
        self.known
            .get(&node)
            .is_some_and(|known| known.thunks.binary_search(thunk).is_ok())
    }

    /// A thunk without which a learner cannot become one of these members: it has stopped the
    /// learner, or all members have it and the learner has no version as late.
    pub(crate) fn missed_by(&self, learner: NodeId, members: &[NodeId]) -> Option<ThunkId> {
        let Declaration { thunks, blocked, .. } = self.known.get(&learner)?;
        let is_covered = |thunk: &ThunkId| {
            let next = thunks.get(thunks.partition_point(|has| has < thunk));
            next.is_some_and(|next| next.name == thunk.name)
        };
        let is_of_all = |thunk: &ThunkId| members.iter().all(|member| self.is_declared_by(*member, thunk));
        // A learner of another build follows, whatever its tables are like.
        let has_switched = self.build_of(self.own).is_some_and(|(_, switches)| switches > 0);
        let counts = |thunk: &&ThunkId| !(has_switched && thunk.name.starts_with(MAINTENANCE_PREFIX));
        let own = self.known.get(&self.own)?.thunks.iter().filter(counts);
        let stopping = blocked.iter().filter(|thunk| !self.is_declared_by(learner, thunk));
        stopping
            .chain(own.filter(|thunk| !is_covered(thunk) && is_of_all(thunk)))
            .next()
            .cloned()
    }

    /// Whether a member that counts has not declared its code yet.
    pub(crate) fn awaits(&self, mut present: impl Iterator<Item = NodeId>) -> bool {
        self.takes_part() && present.any(|node| node != self.own && !self.known.contains_key(&node))
    }

    /// Removes the declarations of nodes that this node no longer talks to.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        let own = self.own;
        self.known.retain(|node, _| *node == own || is_kept(*node));
        self.builds.retain(|node, _| *node == own || is_kept(*node));
        self.peers.retain(|node, _| is_kept(*node));
    }

    /// Whether this node was told its code. It may not have a stamp for that yet: a member can pass
    /// transactions on while its clock gives none.
    fn takes_part(&self) -> bool {
        self.wants_stamp() || self.known.contains_key(&self.own)
    }
}

impl Told {
    /// Notes that there is something new for the peer.
    fn hasten(&mut self) {
        self.knows_all = false;
        (self.say_at, self.attempts) = (Monotonic(0), 0);
    }

    /// Notes that the peer `from` knows these stamps.
    fn learn(&mut self, from: NodeId, known: Vec<(NodeId, Hlc)>) {
        let known: BTreeMap<NodeId, Hlc> = known.into_iter().collect();
        let run_of = |stamps: &BTreeMap<NodeId, Hlc>| stamps.get(&from).copied().unwrap_or_default();
        if run_of(&known) > run_of(&self.stamps) {
            // The peer may have restarted since, and may have forgotten what it knew.
            self.stamps = known;
            self.hasten();
        } else if run_of(&known) == run_of(&self.stamps) {
            for (node, stamp) in known {
                let before = self.stamps.entry(node).or_default();
                if stamp > *before {
                    *before = stamp;
                    (self.say_at, self.attempts) = (Monotonic(0), 0);
                }
            }
        }
    }
}

fn bytes_of(declaration: &Declaration) -> usize {
    let thunks = declaration.thunks.iter().chain(&declaration.blocked);
    FIXED_BYTES + thunks.map(|thunk| thunk.name.len() + FIXED_BYTES).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;

    fn thunk(name: &str, version: u32) -> ThunkId {
        let name = name.into();
        ThunkId { name, version }
    }

    fn declared(number: u32, stamp: u64, thunks: &[ThunkId]) -> Declarations {
        let mut declarations = Declarations::new(node(number));
        declarations.declare(thunks.to_vec(), None);
        declarations.stamp(hlc(stamp));
        declarations
    }

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000)
    }

    /// What one node sends to another. The message may get lost.
    fn said(from: &mut Declarations, to: NodeId, ms: u64) -> Option<Declared> {
        let members = [1, 2, 3].map(node);
        from.message_for(to, Epoch::FIRST, &members, at(ms), &Profile::lan())
    }

    /// Exchanges messages until neither side has more to say. Returns how many messages that took.
    fn talk(a: &mut Declarations, b: &mut Declarations, ms: u64) -> usize {
        let mut messages = 0;
        loop {
            let (to_b, to_a) = (said(a, b.own, ms), said(b, a.own, ms));
            if to_a.is_none() && to_b.is_none() {
                return messages;
            }
            let (own_a, own_b) = (a.own, b.own);
            for (message, from, to) in [(to_b, own_a, &mut *b), (to_a, own_b, &mut *a)] {
                if let Some(message) = message {
                    messages += 1;
                    to.on_declared(from, message, |_| true);
                }
            }
            assert!(messages < 20, "they never come to an end");
        }
    }

    fn judge(declarations: &Declarations, thunk: &ThunkId, present: &[u32]) -> Verdict {
        let present = present.iter().map(|number| node(*number));
        declarations.judge([thunk.clone()].into_iter(), present)
    }

    #[test]
    fn two_nodes_that_know_each_other_are_silent_until_something_changes() {
        let (old, new) = (thunk("t", 1), thunk("t", 2));
        let mut a = declared(1, 10, std::slice::from_ref(&old));
        let mut b = declared(2, 11, std::slice::from_ref(&old));
        assert_eq!(
            talk(&mut a, &mut b, 0),
            6,
            "what each has, again because both were under way at once, and that it has come"
        );
        assert_eq!(talk(&mut a, &mut b, 60_000), 0);
        b.declare(vec![old.clone(), new.clone()], None);
        b.stamp(hlc(12));
        let nodes = vec![node(1)];
        let lacking = Verdict::Lacking {
            thunk: new.clone(),
            nodes,
        };
        assert_eq!(judge(&b, &new, &[1, 2]), lacking);
        assert_eq!(talk(&mut a, &mut b, 60_000), 2);
        assert_eq!(judge(&a, &old, &[1, 2]), Verdict::Known);
        b.declare(vec![old, new], None);
        assert!(!b.wants_stamp(), "nothing has changed");
    }

    #[test]
    fn what_is_lost_is_said_again_ever_more_rarely() {
        let mut a = declared(1, 10, &[]);
        let times = (0..10_000).filter(|ms| said(&mut a, node(2), *ms).is_some()).count();
        assert!((8..16).contains(&times), "{times}");
    }

    #[test]
    fn a_node_that_restarts_is_told_again_and_its_late_words_change_nothing() {
        let (old, new) = (thunk("t", 1), thunk("t", 2));
        let (mut a, mut b) = (
            declared(1, 10, std::slice::from_ref(&old)),
            declared(2, 11, std::slice::from_ref(&old)),
        );
        let late = said(&mut b, node(1), 0).expect("there is something new");
        talk(&mut a, &mut b, 1_000);
        let mut restarted = declared(2, 20, &[old.clone(), new.clone()]);
        talk(&mut a, &mut restarted, 2_000);
        assert_eq!(judge(&restarted, &old, &[1, 2]), Verdict::Known);
        a.on_declared(node(2), late, |_| true);
        a.declare(vec![old, new.clone()], None);
        a.stamp(hlc(30));
        assert_eq!(judge(&a, &new, &[1, 2]), Verdict::Known);
        assert_eq!(talk(&mut a, &mut restarted, 3_000), 2);
    }

    #[test]
    fn a_third_node_carries_what_two_cannot_say_to_each_other() {
        let both = thunk("t", 1);
        let [mut a, mut b, mut c] = [1, 2, 3].map(|number| declared(number, 10, std::slice::from_ref(&both)));
        assert_eq!(judge(&a, &both, &[1, 2, 3]), Verdict::Awaited);
        talk(&mut b, &mut c, 0);
        talk(&mut a, &mut c, 0);
        assert_eq!(judge(&a, &both, &[1, 2, 3]), Verdict::Known);
        assert_eq!(talk(&mut b, &mut c, 5_000), 2, "and the other way");
        assert_eq!(judge(&b, &both, &[1, 2, 3]), Verdict::Known);
    }

    #[test]
    fn who_is_stopped_by_a_thunk_counts_for_every_other_one_only() {
        let [one, two] = [thunk("one", 1), thunk("two", 1)];
        let mut a = declared(1, 10, &[one.clone(), two.clone()]);
        let mut b = declared(2, 11, &[]);
        b.on_blocked(Some(&one));
        b.stamp(hlc(12));
        talk(&mut a, &mut b, 0);
        assert_eq!(judge(&a, &one, &[1, 2]), Verdict::Known);
        let (thunk, nodes) = (two.clone(), vec![node(2)]);
        assert_eq!(judge(&a, &two, &[1, 2]), Verdict::Lacking { thunk, nodes });
        assert_eq!(judge(&a, &two, &[1]), Verdict::Known, "who does not count is not asked");
    }

    #[test]
    fn a_node_that_was_told_of_no_code_takes_no_part() {
        let (mut a, mut b) = (Declarations::new(node(1)), declared(2, 10, &[]));
        let said_by_b = said(&mut b, node(1), 0).expect("there is something new");
        assert!(!a.on_declared(node(2), said_by_b, |_| true));
        assert_eq!(said(&mut a, node(2), 0), None);
        assert_eq!(judge(&a, &thunk("t", 1), &[1, 2]), Verdict::Known);
    }

    #[test]
    fn a_node_judges_before_it_has_a_stamp_for_its_own_code() {
        let (own, other) = (thunk("own", 1), thunk("other", 1));
        let (mut a, mut b) = (
            Declarations::new(node(1)),
            declared(2, 10, std::slice::from_ref(&other)),
        );
        a.declare(vec![other.clone(), own.clone()], None);
        assert_eq!(judge(&a, &own, &[1, 2]), Verdict::Awaited);
        talk(&mut a, &mut b, 0);
        assert_eq!(judge(&a, &other, &[1, 2]), Verdict::Known);
        let (thunk, nodes) = (own.clone(), vec![node(2)]);
        assert_eq!(judge(&a, &own, &[1, 2]), Verdict::Lacking { thunk, nodes });
    }

    #[test]
    fn many_large_declarations_go_in_several_messages() {
        let thunks: Vec<_> = (0..4_000).map(|number| thunk(&format!("{number:064}"), 1)).collect();
        let mut a = declared(1, 10, &thunks);
        for number in 2..=3 {
            let mut other = declared(number, 10, &thunks);
            talk(&mut a, &mut other, 0);
        }
        let mut new = declared(4, 10, &[]);
        let first = said(&mut a, node(4), 0).expect("there is something new");
        assert_eq!(first.declarations.len(), 1);
        talk(&mut a, &mut new, 5_000);
        assert_eq!(new.known.len(), 4);
    }
}
