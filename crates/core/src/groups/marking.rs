//! How a front chooses the [placement](Placement) of a transaction, which gives its
//! [route](super::Route). Tests: `tests/groups/open.rs`, and `sim/tests/groups.rs`.

use std::sync::Arc;

use super::claim::{Claim, Mode};
use super::claims::Claims;
use super::layout::Layout;
use super::planted::GroupBug;
use super::set::GroupSet;
use crate::codec::encoded_len;
use crate::id::{GroupId, TransactionId};
use crate::key::Value;
use crate::limits::{FOOTPRINT_KEYS_MAX, RECORD_BYTES_MAX};
use crate::record::{Form, Placement, Route, Terms};
use crate::thunk::Destination;
use crate::thunk::{Collect, Order, Registry, Reservations, Thunk};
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

    /// Whether a placed transaction is still within the limits of a record.
    pub fn fits(transaction: &Transaction) -> bool {
        // The build counts too, since the legacy encoding makes a key of it.
        let header = &transaction.header;
        let keys = transaction.footprint.len() + header.placement.len() + usize::from(header.content.is_some());
        keys <= FOOTPRINT_KEYS_MAX && encoded_len(transaction) <= RECORD_BYTES_MAX
    }

    /// Gives a transaction without declared keys the footprint and the placement of these claims.
    /// With a `chain`, that group runs it.
    pub fn mark_claims(&self, transaction: &mut Transaction, claims: &mut Claims, chain: Option<GroupId>) {
        let map = self.map();
        let terms = transaction.call.conditions();
        let home = self.home_by_id(transaction.id, terms, || claims.groups(map));
        let holds = terms.is_some_and(|terms| terms.holder.is_some());
        if chain.is_none()
            && !holds
            && let Some(claim) = claims.sole_partition()
        {
            let (footprint, placement) = within_partition(claim, home);
            transaction.footprint = footprint;
            transaction.header.placement = placement.into();
            return;
        }
        let runner = chain.unwrap_or_else(|| claims.runner(map, home));
        loop {
            let (footprint, mut placement) = self.with_claims(claims, runner, home, holds);
            placement.is_chained = chain.is_some();
            transaction.footprint = footprint;
            transaction.header.placement = placement.into();
            if Self::fits(transaction) || !claims.shorten(map) {
                return;
            }
        }
    }

    fn with_claims(&self, claims: &mut Claims, runner: GroupId, home: GroupId, holds: bool) -> (Footprint, Placement) {
        let (footprint, mut placement) = claims.for_record(self.map(), runner);
        // The home is set afterwards, because it has no reservations to end.
        let footprint = self.with_reservations(footprint, &placement, holds);
        placement.home = Some(home);
        (footprint, placement)
    }

    /// Gives a transaction with declared keys its home by its id. Handles choose ids whose home is
    /// that of the keys, and within one group those need not name it. Across groups they do, since
    /// the runner would be the home otherwise.
    pub fn mark_home(&self, transaction: &mut Transaction) {
        self.mark(transaction);
        let home = self.home_of(transaction.id);
        if Route::of(transaction, self.map()).participants != GroupSet::default().with(home) {
            transaction.header.placement.home = Some(home);
        }
    }

    /// Lets one group run a transaction with declared keys, if several would.
    pub fn mark_runner(&self, transaction: &mut Transaction) {
        self.mark(transaction);
        let Route { evaluators, home, .. } = Route::of(transaction, self.map());
        if evaluators.len() <= 1 {
            return;
        }
        let mut claims = Claims::default();
        claims.add(self.map(), transaction.footprint.clone());
        transaction.header.placement.runner = Some(claims.runner(self.map(), home));
        // A runner only saves work, so a record at the limit does without.
        if !Self::fits(transaction) {
            transaction.header.placement.runner = None;
        }
    }

    /// Makes a transaction with declared keys a link in the chain of `runner`, and returns whether
    /// it has room for that. Its home must follow from its id, since the runner would change any
    /// other.
    pub fn mark_chain(&self, transaction: &mut Transaction, runner: GroupId) -> bool {
        let chained = Placement {
            home: Some(Route::of(transaction, self.map()).home),
            runner: Some(runner),
            is_chained: true,
            ..Placement::clone(&transaction.header.placement)
        };
        let before = std::mem::replace(&mut transaction.header.placement, chained.into());
        let fits = Self::fits(transaction);
        if !fits {
            transaction.header.placement = before;
        }
        fits
    }

    fn home_by_id(&self, id: TransactionId, terms: Option<&Terms>, touched: impl FnOnce() -> GroupSet) -> GroupId {
        match terms.and_then(|terms| terms.keys.run()) {
            // A job takes effect once by its own row.
            Some(run) => self.map().owner(&run.id.job_key()),
            None if self.is_planted(GroupBug::HomeByKey) => touched().iter().last().unwrap_or(GroupId::FIRST),
            None => self.home_of(id),
        }
    }

    /// Places a transaction whose footprint a registry has computed, unless it has a runner
    /// already. Returns whether it may have grown beyond that footprint.
    pub fn mark(&self, transaction: &mut Transaction) -> bool {
        let Transaction {
            id,
            call,
            footprint,
            header,
        } = transaction;
        let placement = &mut header.placement;
        if placement.runner.is_some() {
            return true;
        }
        let map = self.map();
        let terms = call.conditions().filter(|terms| terms.yields());
        if let Some(terms) = terms.filter(|terms| terms.group().is_some()) {
            // Its group grants it all keys, so only those of the guards are left to name.
            *footprint = terms.with_guards(Footprint::new());
        }
        if footprint.writes.iter().any(|key| map.is_for_all(key)) {
            placement.is_everywhere = true;
        }

        if let Some(terms) = terms {
            // Another attempt under the same id may have other keys (I-34).
            placement.home = Some(self.home_by_id(*id, Some(terms), || map.touched_by(footprint)));
            placement.open_in = terms.group().map(|group| map.named(group));
            let roles = Placement {
                open_in: placement.open_in,
                ..Placement::default()
            };
            *footprint = self.with_reservations(std::mem::take(footprint), &roles, terms.holder.is_some());
        } else if matches!(call.form(), Form::Legacy(_)) {
            placement.home = Some(self.home_by_id(*id, None, || map.touched_by(footprint)));
        } else if call.thunk.name == Collect::NAME {
            // It writes the key of an order too, which would make the first group its home.
            placement.home = placement.home.or(footprint.writes.first().map(|key| map.owner(key)));
        } else if Order::is_given_by(&call.thunk) {
            // Its ranges are deleted without being read.
            footprint.ranges.clear();
            placement.home = None;
            placement.is_everywhere = true;
        }
        !placement.is_empty()
    }

    /// Replaces the key of the reservations by those of the groups in which the transaction writes.
    /// If it `holds` a reservation, that ends in all groups that it touches.
    fn with_reservations(&self, mut footprint: Footprint, placement: &Placement, holds: bool) -> Footprint {
        footprint.reads.retain(|key| !Reservations::is_under(key));
        footprint.writes.retain(|key| !Reservations::is_under(key));
        let groups: GroupSet = if let Some(group) = placement.open_in {
            GroupSet::default().with(group)
        } else if holds {
            let touched = self.map().touched_by(&footprint);
            placement.groups().fold(touched, GroupSet::with)
        } else {
            let written = footprint.writes.iter().map(|key| self.map().owner(key));
            let claims = placement.claims.iter().filter(|claim| claim.mode != Mode::Reads);
            written.chain(claims.map(|claim| claim.group)).collect()
        };
        let lists = groups.iter().map(Reservations::key_in);
        if holds {
            footprint.write_all(lists)
        } else {
            footprint.read_all(lists)
        }
    }
}

/// [`Layout::with_claims`] for the most common call, which stays within one partition.
fn within_partition(claim: Claim, home: GroupId) -> (Footprint, Placement) {
    let footprint = Footprint {
        reads: vec![Reservations::key_in(claim.group)],
        ..Footprint::new()
    };
    let placement = Placement {
        home: Some(home),
        runner: Some(claim.group),
        claims: vec![claim],
        ..Placement::default()
    };
    (footprint, placement)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::GroupMap;
    use crate::id::NodeId;
    use crate::key::Key;
    use crate::record::Submitted;

    #[test]
    fn the_short_path_for_one_partition_gives_the_same_record() {
        let layout = Layout::new(GroupMap::new(3, []).unwrap(), |group| vec![NodeId::new(group.number())]).unwrap();
        for (hash, home) in (0..30).zip(layout.map().all().iter().cycle()) {
            let mut claims = Claims::default();
            claims.add_partition(layout.map(), hash);
            let (short, runner) = (claims.sole_partition().unwrap(), claims.runner(layout.map(), home));
            let general = layout.with_claims(&mut claims, runner, home, false);
            assert_eq!(within_partition(short, home), general);
        }
    }

    #[test]
    fn a_declared_call_has_the_home_of_its_id_whichever_keys_it_declares_and_whoever_runs_it() {
        let layout = Layout::new(GroupMap::new(3, []).unwrap(), |group| vec![NodeId::new(group.number())]).unwrap();
        for (millis, keys) in (0..3).flat_map(|millis| (1..256_u32).map(move |keys| (millis, keys))) {
            let keys = (0..8)
                .filter(|bit| keys >> bit & 1 == 1)
                .map(|bit| Key::new(format!("key-{bit}")));
            let name = "count".into();
            let submitted = Submitted::bare(ThunkId { name, version: 1 }, Value::default());
            let id = TransactionId::from_parts(millis, [0; 10]);
            let mut call = Transaction::new(id, submitted, Footprint::new().write_all(keys));
            layout.mark_home(&mut call);
            layout.mark_runner(&mut call);
            assert_eq!(Route::of(&call, layout.map()).home, layout.home_of(call.id), "{call:?}");
        }
    }
}
