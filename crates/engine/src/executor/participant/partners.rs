//! What a group gives to other groups and gets from them, for the records that it has not applied.
//!
//! A contribution depends on earlier records only, so groups never wait for each other in a circle.
//! Nothing here reads the store or runs a thunk: that happens in a [`Case`], on any thread.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::super::computed::Computed;
use super::super::schedule::{Link, Role, Schedule, Writers};
use super::super::serial::SerialExecutor;
use super::inbox::Inbox;
use super::kept;
use super::starts::ForeignWrites;
use super::verdict::{Case, Kind, Parts};
use plimsoll_core::groups::{Contribution, Forget, Given, GroupBug, GroupSet, Layout, Note, PairSum, Route};
use plimsoll_core::handoff::{Batch, Gift, Reach};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Key;
use plimsoll_core::limits::{BATCH_RECORDS_MAX, CONTRIBUTION_BYTES_MAX, COSTLY_FROM};
use plimsoll_core::thunk::Order;
use plimsoll_core::thunk::job::OWN_PREFIX;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, Settlement, Transaction};
use plimsoll_store::Versions;

/// One replica's dealings with the other groups.
#[derive(Debug)]
pub(crate) struct Partners {
    pub(super) group: GroupId,
    pub(super) layout: Arc<Layout>,
    /// The records that are not applied, ascending.
    slots: VecDeque<Slot>,
    /// What other groups gave. It may come before its record.
    received: Inbox,
    written: ForeignWrites,
    /// Whether a runner has used other values than this replica has.
    is_contradicted: bool,
    /// The size of the contributions in the slots.
    pub(crate) given_bytes: usize,
    /// The time of the highest record that has its result.
    highest: Hlc,
    pub(crate) output: Output,
}

/// What other nodes have to be told.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) gifts: Vec<Gift>,
    /// The outcomes of the transactions whose home this group is. They need not be applied yet.
    pub(crate) ended: Vec<Settlement>,
    /// The digests of the results that other groups must have too.
    pub(crate) sums: Vec<PairSum>,
    /// The prices of costly transactions whose thunks this group answers for.
    pub(crate) prices: Vec<(Timestamp, u64)>,
}

/// How a record stands before its turn, whether or not earlier ones have their results.
#[derive(Debug)]
pub(crate) struct Prospect {
    pub(crate) case: Case,
    pub(crate) role: Role,
    /// Whether it has no result yet, and this group is to run its thunk.
    pub(crate) runs_here: bool,
}

impl Prospect {
    /// The group that keeps the outcome of its id; `None` if it gets none.
    pub(crate) fn home(&self) -> Option<GroupId> {
        match self.case.kind {
            Kind::Routed(route) => Some(route.home),
            Kind::Void | Kind::Forget(_) => None,
        }
    }

    /// Whether it is certain to change nothing that a thunk can read, because it is void, repeats
    /// an id, or only deletes contributions. Contributions and applied outcomes are final.
    pub(crate) fn is_inert<V: Versions>(&self, transaction: &Transaction, executor: &SerialExecutor<V>) -> bool {
        let Some(home) = self.home() else {
            return true;
        };
        let ends_record = |(_, given): &(_, Given)| {
            *given == Given::Absent || matches!(given.contribution(), Some(Contribution::Repeated))
        };
        self.case.received.iter().any(ends_record)
            || home == self.case.group && executor.is_repeated(self.case.at, transaction)
    }

    /// An empty set of writers under the map of this record.
    pub(crate) fn no_writers(&self) -> Writers {
        Writers::in_group(self.case.group, &self.case.layout)
    }
}

#[derive(Debug)]
struct Slot {
    at: Timestamp,
    kind: Kind,
    runner: Option<GroupId>,
    is_link: bool,
    /// Whether the group has looked at the id, and has given what it has to give.
    is_begun: bool,
    /// Until then these are its start values, if any.
    given: Option<Arc<Contribution>>,
    has_result: bool,
    /// Whether the other groups were told before its turn that it is a repetition.
    is_foretold: bool,
}

impl Partners {
    pub(crate) fn new(group: GroupId, layout: Arc<Layout>) -> Self {
        Self {
            group,
            layout,
            slots: VecDeque::new(),
            received: Inbox::default(),
            written: ForeignWrites::default(),
            is_contradicted: false,
            given_bytes: 0,
            highest: Hlc::ZERO,
            output: Output::default(),
        }
    }

    /// Goes over to the map that the next batch has in `latest` (L-4).
    #[inline]
    pub(crate) fn follow(&mut self, latest: &Arc<Layout>, batch: &Batch) {
        let layout = latest.at(batch.upto);
        if layout.late_rules().len() != self.layout.late_rules().len() {
            assert!(self.slots.is_empty(), "L-4: {} has records of two maps", self.group);
            self.layout = Arc::clone(layout);
        }
    }

    /// Adds the next batch. `void` are its records outside their coordinators' tenures, ascending.
    pub(crate) fn add(&mut self, batch: &Batch, void: &[Timestamp]) {
        for (at, record) in &batch.records {
            let kind = match Forget::of(&record.transaction) {
                _ if void.binary_search(at).is_ok() => Kind::Void,
                Some(forget) => Kind::Forget(forget),
                None => Kind::Routed(Route::of(&record.transaction, self.layout.map())),
            };
            let is_foreign = matches!(kind, Kind::Routed(route) if !route.participants.contains(self.group));
            assert!(!is_foreign, "I-28: {} holds {at} of {kind:?}", self.group);
            self.written.begin_by(*at);
            self.slots.push_back(Slot {
                at: *at,
                kind,
                runner: record.transaction.header.placement.runner,
                is_link: record.transaction.is_link(),
                is_begun: false,
                given: None,
                has_result: false,
                is_foretold: false,
            });
        }
    }

    /// Takes what `giver` says of the record at `at`. It may come early, late, and more than once.
    /// Without room it is dropped, and will be [missing](Self::missing).
    pub(crate) fn receive(&mut self, giver: GroupId, at: Timestamp, given: Given, bytes_max: usize) {
        self.received
            .add(giver, (at, given), bytes_max, self.first() == Some(at));
    }

    /// Begins an attempt at a record that is in turn, or was taken from `schedule`.
    pub(crate) fn case(&mut self, at: Timestamp, schedule: &Schedule) -> Case {
        let mut case = self.case_as_it_stands(at);
        if case.received.iter().any(|(_, given)| given.is_start()) {
            // H-2: a link that its runner has taken waits for no writer in any group.
            let (written, bug) = (&self.written, self.layout.bug);
            self.received.complete(at, |start| written.complete(at, start, bug));
            case.received = self.received.of(at).to_vec();
        }
        if case.is_link || self.layout.bug.is_some_and(|bug| GroupBug::OF_CHAINS.contains(&bug)) {
            case.starts = schedule.starts(at);
        }
        case
    }

    fn case_as_it_stands(&self, at: Timestamp) -> Case {
        let index = self.place(at).expect("a record that is not applied has its slot");
        let slot = &self.slots[index];
        Case {
            at,
            group: self.group,
            layout: Arc::clone(&self.layout),
            kind: slot.kind,
            runner: slot.runner,
            is_link: slot.is_link,
            starts: None,
            has_started: !slot.is_begun && slot.given.is_some(),
            is_in_turn: index == 0,
            is_new: !slot.is_begun,
            given: slot.given.clone().filter(|_| slot.is_begun),
            received: self.received.of(at).to_vec(),
            found: Default::default(),
        }
    }

    /// How the record at `at` stands; `None` if it is applied.
    pub(crate) fn prospect(&self, at: Timestamp, transaction: &Transaction) -> Option<Prospect> {
        let slot = &self.slots[self.place(at)?];
        let is_open = !slot.has_result && matches!(slot.kind, Kind::Routed(_));
        let mut case = self.case_as_it_stands(at);
        // Earlier records may lack their results, so start values cannot be completed.
        case.received.retain(|(_, given)| !given.is_start());
        Some(Prospect {
            case,
            role: self.role_of(transaction),
            runs_here: is_open && Route::runners(transaction, self.layout.map()).contains(self.group),
        })
    }

    /// Whether a contribution has come since the attempt began.
    pub(crate) fn has_more_for(&self, case: &Case) -> bool {
        self.received.of(case.at) != case.received
    }

    /// If the attempt has met a repetition: the contributions to the later records of its id. They
    /// depend on no key, so they need not wait for earlier writers. Otherwise each would cost an
    /// exchange, and clients that retry behind a backlog could add records as fast as those end.
    pub(crate) fn foretell(&mut self, case: &Case, schedule: &Schedule) -> Vec<Gift> {
        if !case.found.has_ended {
            return Vec::new();
        }
        let (group, mut gifts) = (self.group, Vec::new());
        for (at, transaction) in schedule.repetitions(case.at) {
            let index = self.place(at).expect("a record that is not applied has its slot");
            let slot = &mut self.slots[index];
            let receivers = match (slot.kind, slot.runner) {
                (Kind::Routed(route), _) if route.home != group => continue,
                (Kind::Routed(_), Some(runner)) if runner != group => GroupSet::default().with(runner),
                // There the group gives the outcome instead.
                (Kind::Routed(_), None) if transaction.header.placement.open_in == Some(group) => continue,
                (Kind::Routed(route), _) => route.evaluators.without(group),
                (Kind::Void | Kind::Forget(_), _) => continue,
            };
            if !receivers.is_empty() && !std::mem::replace(&mut slot.is_foretold, true) {
                gifts.push(Gift {
                    at,
                    receivers,
                    contribution: Arc::new(Contribution::Repeated),
                });
            }
        }
        self.output.gifts.extend_from_slice(&gifts);
        gifts
    }

    /// Ends an attempt, with or without a result. Returns the contribution that it has made. A
    /// runner remembers `bytes_max` of its writes in other groups.
    pub(crate) fn end(&mut self, case: Case, result: Option<&Computed>, bytes_max: usize) -> Option<Gift> {
        let Case {
            at,
            given,
            found,
            starts,
            ..
        } = case;
        let index = self.place(at).expect("a record that is not applied has its slot");
        let (slot, output) = (&mut self.slots[index], &mut self.output);
        assert!(!slot.has_result, "{at} is evaluated twice");
        assert!(
            starts.is_none() || result.is_none(),
            "H-1: {at} has a result before its inputs"
        );
        if found.gift.is_some() {
            self.given_bytes -= std::mem::replace(&mut slot.given, given).map_or(0, |replaced| replaced.weight());
        }
        (slot.is_begun, slot.has_result) = (starts.is_none(), result.is_some());
        if slot.is_link
            && let Some(Note::Ran(ran)) = slot.given.as_deref().and_then(Contribution::note)
        {
            let forgets = self.layout.is_planted(GroupBug::WritesForgotten);
            self.written.add(at, &ran.writes, if forgets { 0 } else { bytes_max });
        }
        if found.is_contradicted && !std::mem::replace(&mut self.is_contradicted, true) {
            let group = self.group;
            tracing::error!(%group, %at, "a transaction has run on other values than this replica has; one of the two replicas has diverged");
        }
        if let Some(result) = result {
            self.highest = self.highest.max(at.hlc);
            let is_priced = result.price() >= COSTLY_FROM && (found.is_answer || found.tells_outcome);
            output.prices.extend(is_priced.then_some((at, result.price())));
            output
                .ended
                .extend(found.is_answer.then(|| result.settlement().clone()));
            output.sums.extend(found.sums);
        }
        let gift = found.gift?;
        self.given_bytes += gift.contribution.weight();
        output.gifts.push(gift.clone());
        Some(gift)
    }

    /// Removes the first records, which were applied.
    pub(crate) fn pass(&mut self, is_applied: impl Fn(Timestamp) -> bool) {
        while let Some(slot) = self.slots.pop_front_if(|slot| is_applied(slot.at)) {
            assert!(slot.has_result, "I-26: {} is passed without a result", slot.at);
            self.given_bytes -= slot.given.map_or(0, |given| given.weight());
        }
        self.received.pass(is_applied);
    }

    /// Whether the thunk is likely to run here over this group's keys alone.
    pub(crate) fn runs_alone(&self, at: Timestamp, transaction: &Transaction) -> bool {
        let is_alone = |route: Route| !route.is_across() || transaction.header.placement.open_in == Some(self.group);
        transaction.header.placement.runner.is_none()
            && matches!(self.place(at).map(|index| self.slots[index].kind), Some(Kind::Routed(route)) if is_alone(route))
    }

    /// The first record that is not applied.
    pub(crate) fn first(&self) -> Option<Timestamp> {
        self.slots.front().map(|slot| slot.at)
    }

    /// The records that have their results, applied or not.
    pub(crate) fn reach(&self) -> Reach {
        let below = self.slots.iter().take_while(|slot| slot.at.hlc <= self.highest);
        Reach {
            upto: self.highest,
            except: below.filter(|slot| !slot.has_result).map(|slot| slot.at).collect(),
        }
    }

    pub(crate) fn plan(&self, schedule: &mut Schedule, at: Timestamp, record: Arc<Record>) {
        let role = self.role_of(&record.transaction);
        schedule.seat(self.group, &self.layout);
        let link = self.link_of(&record.transaction);
        schedule.add_as(at, record, role, link);
    }

    fn link_of(&self, transaction: &Transaction) -> Option<Link> {
        let runner = transaction.header.placement.runner?;
        match (runner == self.group, self.layout.bug) {
            (false, Some(GroupBug::OtherRunner)) => Some(Link::RunBy(GroupId::ROOT)),
            (true, Some(GroupBug::RunnerHasty)) => None,
            _ if !transaction.is_link() => None,
            (true, _) => Some(Link::Run),
            (false, _) => Some(Link::RunBy(runner)),
        }
    }

    pub(crate) fn role_of(&self, transaction: &Transaction) -> Role {
        let (footprint, map) = (&transaction.footprint, self.layout.map());
        let is_order = |key: &Key| key.as_bytes().starts_with(OWN_PREFIX.as_bytes()) || Order::is_under(key);
        let placement = &transaction.header.placement;
        let has_keys = || {
            let mut keys = footprint.reads.iter().chain(&footprint.writes);
            let mut ranges = footprint.ranges.iter();
            placement.runner == Some(self.group)
                || placement.claims.iter().any(|claim| claim.group == self.group)
                || keys.any(|key| map.owner(key) == self.group)
                || ranges.any(|range| map.owners(range).contains(self.group))
        };
        if self.layout.is_planted(GroupBug::IgnorePending) {
            Role::Keyless
        } else if placement.open_in == Some(self.group) {
            Role::Open
        } else if placement.is_everywhere || footprint.writes.iter().any(is_order) {
            Role::Order
        } else if placement.home == Some(self.group) && !has_keys() {
            Role::Keyless
        } else {
            Role::Declared
        }
    }

    fn place(&self, at: Timestamp) -> Option<usize> {
        let search = || self.slots.binary_search_by_key(&at, |slot| slot.at).ok();
        (self.first() == Some(at)).then_some(0).or_else(search)
    }

    /// The groups from which the record at `at` still needs an answer.
    pub(crate) fn awaited(&self, at: Timestamp) -> GroupSet {
        self.place(at)
            .map_or_else(GroupSet::default, |place| self.awaited_by(&self.slots[place]))
    }

    fn awaited_by(&self, slot: &Slot) -> GroupSet {
        match slot.kind {
            Kind::Routed(route) if route.is_across() && route.evaluators.contains(self.group) && !slot.has_result => {
                let received = self.received.of(slot.at);
                if let Some(runner) = slot.runner {
                    return Parts { route, runner }.awaited(self.group, slot.given.as_deref(), received);
                }
                received
                    .iter()
                    .fold(route.participants.without(self.group), |rest, (giver, _)| {
                        rest.without(*giver)
                    })
            }
            Kind::Routed(_) | Kind::Void | Kind::Forget(_) => GroupSet::default(),
        }
    }

    /// For each group, the first records that still need its answer.
    pub(crate) fn missing(&self) -> BTreeMap<GroupId, Vec<Timestamp>> {
        let mut missing = BTreeMap::<_, Vec<_>>::new();
        for slot in &self.slots {
            for giver in self.awaited_by(slot).iter() {
                missing.entry(giver).or_default().push(slot.at);
            }
        }
        missing
            .values_mut()
            .for_each(|records| records.truncate(BATCH_RECORDS_MAX));
        missing
    }

    /// Those of these records that can be answered now, and the contributions that are not stored
    /// yet. Every record of the group up to the highest of them must have been added (I-24).
    pub(crate) fn answerable(&self, records: &[Timestamp]) -> Answerable {
        let known = |at: &Timestamp| match self.place(*at) {
            Some(index) => Some((*at, Some(self.slots[index].given.clone()?))),
            None => Some((*at, None)),
        };
        Answerable(records.iter().filter_map(known).collect())
    }
}

/// The records about which another group can be told.
pub(crate) struct Answerable(Vec<(Timestamp, Option<Arc<Contribution>>)>);

impl Answerable {
    /// What the group has given for them, as far as one answer has room.
    pub(crate) fn read(self, versions: &impl Versions) -> Vec<(Timestamp, Given)> {
        let given = |(at, known): (_, Option<_>)| (at, known.map_or_else(|| kept::given(versions, at), Given::Present));
        let mut bytes = 0;
        let has_room = |(_, given): &(_, Given)| {
            let before = bytes;
            bytes += given.weight();
            before < CONTRIBUTION_BYTES_MAX
        };
        self.0.into_iter().map(given).take_while(has_room).collect()
    }
}
