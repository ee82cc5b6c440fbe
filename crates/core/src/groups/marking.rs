//! What a front adds to the footprint of a transaction, so that the footprint alone gives its
//! [route](super::Route). Tests: `tests/groups/open.rs`, and `sim/tests/groups.rs`.

use std::sync::Arc;

use super::claim::{Claim, Mode};
use super::claims::Claims;
use super::layout::Layout;
use super::planted::GroupBug;
use super::set::GroupSet;
use crate::codec::encoded_len;
use crate::id::{GroupId, TransactionId};
use crate::key::{Key, Value};
use crate::limits::{FOOTPRINT_KEYS_MAX, RECORD_BYTES_MAX};
use crate::record::marks::Mark;
use crate::record::marks::Marked;
use crate::record::{Header, Route};
use crate::thunk::Destination;
use crate::thunk::{Collect, Guarded, Order, Registry, Reservations, Thunk, Wrapped};
use crate::transaction::{Footprint, ThunkId, Transaction};

impl Layout {
    /// Tells the handles that use `registry` of these groups.
    pub fn divide(self: &Arc<Self>, registry: &mut Registry) {
        registry.set_layout(Arc::clone(self) as _);
    }

    /// The groups that `registry` was [told](Layout::divide) of.
    #[inline]
    pub fn of(registry: &Registry) -> Option<&Self> {
        registry.layout()?.downcast_ref()
    }

    /// The home of a transaction whose keys may differ from start to start (I-34). It follows from
    /// the time in the id, which all attempts share. An embedded database may have outcomes of an
    /// earlier release, which kept them all in the first group.
    pub fn home_of(&self, id: TransactionId) -> GroupId {
        let count = if self.is_uniform() { 1 } else { self.map().all().len() };
        GroupId::new((id.unix_millis() % count as u64) as u32 + 1)
    }

    /// An id that is at most some milliseconds later than `id`, and has this home if any has.
    pub fn id_at_home(&self, id: TransactionId, home: GroupId) -> TransactionId {
        const MILLISECOND: u128 = 1 << 80;
        let later = (0..self.map().all().len() as u128).map(|ms| id.as_u128().wrapping_add(ms * MILLISECOND));
        later
            .map(TransactionId::from_u128)
            .find(|id| self.home_of(*id) == home)
            .unwrap_or(id)
    }

    /// The group at whose members a thunk of the program is best submitted, and the partition of
    /// its first key if that is worth telling them.
    pub fn destination(
        &self,
        registry: &Registry,
        id: TransactionId,
        called: (&ThunkId, &Value),
    ) -> Option<(GroupId, Option<u64>)> {
        Some(match (!self.is_uniform()).then(|| registry.destination(id, called))?? {
            Destination::Partition(hash) => (self.map().owner_of_partition(hash), None),
            Destination::Declared(key) => (self.map().owner(&key), None),
            Destination::Touched(key) => (self.map().owner(&key), self.map().partition_of(&key)),
        })
    }

    /// Whether a marked transaction is still within the limits of a record.
    pub fn fits(transaction: &Transaction) -> bool {
        transaction.footprint.len() <= FOOTPRINT_KEYS_MAX && encoded_len(transaction) <= RECORD_BYTES_MAX
    }

    /// Gives a transaction without declared keys the footprint of these claims. With a `chain`,
    /// that group runs it.
    pub fn mark_claims(&self, transaction: &mut Transaction, claims: &mut Claims, chain: Option<GroupId>) {
        let (map, Header { call, mark: build, .. }) = (self.map(), Header::of(transaction));
        let home = self.home_by_id(transaction.id, call.long(), || claims.groups(map));
        let holds = call.long().is_some_and(|one| one.holder.is_some());
        if let Some(claim) = claims.sole_partition().filter(|_| chain.is_none() && !holds) {
            transaction.footprint = marks_of_partition(&claim, home);
            build.inspect(|build| build.put(&mut transaction.footprint));
            return;
        }
        let runner = chain.unwrap_or_else(|| claims.runner(map, home));
        loop {
            transaction.footprint = self.marks_of_claims(claims, runner, home, holds);
            if chain.is_some() {
                transaction.footprint = std::mem::take(&mut transaction.footprint).read(Mark::Chain(runner).key());
            }
            build.inspect(|build| build.put(&mut transaction.footprint));
            if Self::fits(transaction) || !claims.shorten(map) {
                return;
            }
        }
    }

    fn marks_of_claims(&self, claims: &mut Claims, runner: GroupId, home: GroupId, holds: bool) -> Footprint {
        let marked = self.with_reservations(claims.footprint(self.map(), runner), None, holds);
        marked.read(Mark::Home(home).key())
    }

    /// Gives a transaction with declared keys its home by its id. Handles choose ids whose home is
    /// that of the keys, and within one group those need no mark. Across groups they do, since a
    /// runner's mark would give the home otherwise.
    pub fn mark_home(&self, transaction: &mut Transaction) {
        self.mark(transaction);
        let home = self.home_of(transaction.id);
        if Route::of(transaction, self.map()).participants != GroupSet::default().with(home) {
            transaction.footprint = std::mem::take(&mut transaction.footprint).read(Mark::Home(home).key());
        }
    }

    /// Lets one group run a transaction with declared keys, if several would.
    pub fn mark_runner(&self, transaction: &mut Transaction) {
        self.mark(transaction);
        let Route { evaluators, home, .. } = Route::of(transaction, self.map());
        if evaluators.len() > 1 {
            let mut claims = Claims::default();
            claims.add(self.map(), transaction.footprint.clone());
            transaction.footprint =
                std::mem::take(&mut transaction.footprint).read(Mark::Runner(claims.runner(self.map(), home)).key());
            if !Self::fits(transaction) {
                Claim::strip(&mut transaction.footprint);
            }
        }
    }

    /// Makes a transaction with declared keys a link in the chain of `runner`, and returns whether
    /// it has room for that. Its home must follow from its id, since the runner would change any
    /// other.
    pub fn mark_chain(&self, transaction: &mut Transaction, runner: GroupId) -> bool {
        let home = Route::of(transaction, self.map()).home;
        let marks = [Mark::Home(home), Mark::Runner(runner), Mark::Chain(runner)];
        let marked = transaction.footprint.clone().read_all(marks.map(Mark::key));
        let unmarked = std::mem::replace(&mut transaction.footprint, marked);
        let fits = Self::fits(transaction);
        if !fits {
            transaction.footprint = unmarked;
        }
        fits
    }

    fn home_by_id(&self, id: TransactionId, wrapped: Option<&Wrapped>, touched: impl FnOnce() -> GroupSet) -> GroupId {
        match wrapped.and_then(|wrapped| wrapped.keys.run()) {
            // A job takes effect once by its own row.
            Some(run) => self.map().owner(&run.id.job_key()),
            None if self.is_planted(GroupBug::HomeByKey) => touched().iter().last().unwrap_or(GroupId::FIRST),
            None => self.home_of(id),
        }
    }

    /// Completes the footprint that a registry has computed. Returns whether it has changed it.
    pub fn mark(&self, transaction: &mut Transaction) -> bool {
        if Route::runner(&transaction.footprint).is_some() {
            return true;
        }
        let wrapped = Header::of(transaction).call.long().filter(|one| one.yields()).cloned();
        let Transaction {
            id, thunk, footprint, ..
        } = transaction;
        let is_for_all = |key: &Key| self.map().is_for_all(key);
        let is_plain = footprint.unmarked_reads().last().is_none_or(|key| !key.is_system())
            && !footprint.writes.iter().any(is_for_all);
        let is_guarded = Guarded::is(thunk);
        if wrapped.is_none() && is_plain && !is_guarded && !Order::is_given_by(thunk) {
            return false;
        }
        let named_home = Mark::among(&footprint.reads).find(|mark| matches!(mark, Mark::Home(_)));
        let build_and_trust = Marked::of(footprint).and(footprint.reads.last().cloned());
        Marked::take(footprint);
        let mut marked = std::mem::take(footprint);
        if let Some(wrapped) = wrapped.as_ref().filter(|wrapped| wrapped.group().is_some()) {
            marked = wrapped.with_guards(Footprint::new());
        }
        // Guards may name any key.
        marked.reads.retain(|key| Mark::of(key).is_none());
        let mut marks = Vec::from_iter(marked.writes.iter().any(is_for_all).then_some(Mark::Everywhere));
        let home = self.home_by_id(*id, wrapped.as_ref(), || self.map().touched_by(&marked));
        if let Some(wrapped) = &wrapped {
            let open = wrapped.group().map(|group| self.map().owner(&Mark::Open(group).key()));
            marks.extend([Mark::Home(home)].into_iter().chain(open.map(Mark::Open)));
            marked = self.with_reservations(marked, open, wrapped.holder.is_some());
        } else if is_guarded {
            marks.push(Mark::Home(home));
        } else if &*thunk.name == Collect::NAME {
            let by_key = marked.writes.first().map(|key| Mark::Home(self.map().owner(key)));
            marks.extend(named_home.or(by_key));
        } else if Order::is_given_by(thunk) {
            // Its ranges are deleted without being read.
            marked.ranges.clear();
            marks.push(Mark::Everywhere);
        } else {
            marks.extend(named_home);
        }
        *footprint = marked.read_all(marks.into_iter().map(Mark::key));
        footprint.reads.extend(build_and_trust);
        true
    }

    /// Replaces the key of the reservations by those of the groups in which the transaction writes.
    /// If it holds a reservation, that ends in all groups that it touches.
    fn with_reservations(&self, mut footprint: Footprint, open: Option<GroupId>, holds: bool) -> Footprint {
        footprint.reads.retain(|key| !Reservations::is_under(key));
        footprint.writes.retain(|key| !Reservations::is_under(key));
        let groups: GroupSet = match open {
            Some(group) => GroupSet::default().with(group),
            None if holds => self.map().touched_by(&footprint),
            None => {
                let claimed = Claim::all_in(&footprint)
                    .filter(|claim| claim.mode != Mode::Reads)
                    .map(|claim| claim.group);
                footprint
                    .writes
                    .iter()
                    .map(|key| self.map().owner(key))
                    .chain(claimed)
                    .collect()
            }
        };
        let lists: Vec<Key> = groups.iter().map(Reservations::key_in).collect();
        if holds {
            footprint.write_all(lists)
        } else {
            footprint.read_all(lists)
        }
    }
}

/// [`Layout::marks_of_claims`] for the most common call, which stays within one partition.
fn marks_of_partition(claim: &Claim, home: GroupId) -> Footprint {
    // The last place is for the mark of the build.
    let mut reads = Vec::with_capacity(5);
    reads.extend([
        Mark::Home(home).key(),
        claim.key(),
        Reservations::key_in(claim.group),
        Mark::Runner(claim.group).key(),
    ]);
    let footprint = Footprint {
        reads,
        ..Footprint::new()
    };
    footprint.in_order()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::GroupMap;
    use crate::id::NodeId;

    #[test]
    fn the_short_path_for_one_partition_gives_the_same_marks() {
        let layout = Layout::new(GroupMap::new(3, []).unwrap(), |group| vec![NodeId::new(group.number())]).unwrap();
        for (hash, home) in (0..30).zip(layout.map().all().iter().cycle()) {
            let mut claims = Claims::default();
            claims.add_partition(layout.map(), hash);
            let (short, runner) = (claims.sole_partition().unwrap(), claims.runner(layout.map(), home));
            let general = layout.marks_of_claims(&mut claims, runner, home, false);
            assert_eq!(marks_of_partition(&short, home), general);
        }
    }

    #[test]
    fn a_declared_call_has_the_home_of_its_id_whichever_keys_it_declares_and_whoever_runs_it() {
        let layout = Layout::new(GroupMap::new(3, []).unwrap(), |group| vec![NodeId::new(group.number())]).unwrap();
        for (millis, keys) in (0..3).flat_map(|millis| (1..256_u32).map(move |keys| (millis, keys))) {
            let keys = (0..8)
                .filter(|bit| keys >> bit & 1 == 1)
                .map(|bit| Key::new(format!("key-{bit}")));
            let mut call = Transaction {
                id: TransactionId::from_parts(millis, [0; 10]),
                thunk: ThunkId {
                    name: "count".into(),
                    version: 1,
                },
                arguments: Value::default(),
                footprint: Footprint::new().write_all(keys),
            };
            layout.mark_home(&mut call);
            layout.mark_runner(&mut call);
            assert_eq!(Route::of(&call, layout.map()).home, layout.home_of(call.id), "{call:?}");
        }
    }
}
