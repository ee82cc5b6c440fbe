//! The evaluation of one group among several.
//!
//! A record over several groups needs a contribution from each of the others. If that takes a
//! while, later records that read nothing of what it may write [go ahead](Participant::go_ahead),
//! and their results wait in the [`Schedule`]. Versions, outcomes and the digest get all results in
//! timestamp order (I-26).
//!
//! A contribution depends on earlier records only, so groups never wait for each other in a circle.
//! The caller carries contributions between groups. Tests: `tests/groups/evaluation.rs`.

mod errand;
mod kept;
mod verdict;
mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::journal::Journal;
use super::pager::Pager;
use super::schedule::{Role, Schedule};
use super::serial::SerialExecutor;
use super::steps::{Computed, EXPECTED};
use crate::groups::{Contribution, Forget, Given, GroupBug, GroupSet, Layout, PairSum, Route, Unread, Values};
use crate::handoff::{Batch, Gift, Reach};
use crate::id::GroupId;
use crate::key::Key;
use crate::limits::{
    AHEAD_BYTES_MAX, BATCH_RECORDS_MAX, CONTRIBUTION_BYTES_MAX, CONTRIBUTIONS_WAITING_BYTES_MAX, COSTLY_FROM,
};
use crate::query::Query;
use crate::store::Versions;
use crate::thunk::job::OWN_PREFIX;
use crate::thunk::marks::Mark;
use crate::thunk::{Effects, Order};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Content, Ended, Footprint, Record, Settlement, Transaction};
pub(crate) use errand::Errand;
use verdict::{Case, Verdict};
pub(crate) use views::is_readable;
use views::{Own, Whole};

/// The final records of one group that one replica has not applied yet.
#[derive(Debug)]
pub struct Participant {
    group: GroupId,
    layout: Arc<Layout>,
    /// Ascending.
    slots: VecDeque<Slot>,
    /// How many of the first slots are in the schedule, and how many have their keys fetched.
    planned: usize,
    fetched: usize,
    schedule: Schedule,
    /// Records that were tried, and for which something has changed since.
    woken: BTreeSet<Timestamp>,
    /// What other groups gave. It may come before its record.
    received: BTreeMap<Timestamp, Vec<(GroupId, Given)>>,
    received_bytes: usize,
    received_bytes_max: usize,
    /// The bound of what records hold that have gone ahead.
    ahead_bytes_max: usize,
    /// The size of the contributions in the slots.
    given_bytes: usize,
    /// The size of all contributions so far.
    made_bytes: u64,
    /// The time of the highest record that has its result.
    highest: Hlc,
    gifts: Vec<Gift>,
    ended: Vec<Settlement>,
    sums: Vec<PairSum>,
    /// The prices of costly transactions whose thunks this group answers for.
    prices: Vec<(Timestamp, u64)>,
    journal: Journal,
}

#[derive(Debug)]
struct Slot {
    at: Timestamp,
    record: Arc<Record>,
    kind: Kind,
    /// Whether the group has looked at the id, and has given what it has to give.
    is_begun: bool,
    given: Option<Arc<Contribution>>,
    /// What its thunk has come to in another thread.
    effects: Option<Box<Effects>>,
    has_result: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Routed(Route),
    /// It lies outside the tenure of its coordinator.
    Void,
    Forget(Forget),
}

impl Participant {
    /// A participant without records.
    pub fn new(group: GroupId, layout: Arc<Layout>) -> Self {
        Self {
            group,
            layout,
            slots: VecDeque::new(),
            planned: 0,
            fetched: 0,
            schedule: Schedule::default(),
            woken: BTreeSet::new(),
            received: BTreeMap::new(),
            received_bytes: 0,
            received_bytes_max: CONTRIBUTIONS_WAITING_BYTES_MAX,
            ahead_bytes_max: AHEAD_BYTES_MAX,
            given_bytes: 0,
            made_bytes: 0,
            highest: Hlc::ZERO,
            gifts: Vec::new(),
            ended: Vec::new(),
            sums: Vec::new(),
            prices: Vec::new(),
            journal: Journal::default(),
        }
    }

    /// Takes the results of records from this journal where it has them, and notes all others
    /// there.
    #[must_use]
    pub fn journalled(self, journal: Journal) -> Self {
        Self { journal, ..self }
    }

    /// Bounds the bytes of results that wait for their turn, and of contributions that wait for
    /// their record.
    pub(crate) fn limit(&mut self, ahead_bytes: usize, received_bytes: usize) {
        (self.ahead_bytes_max, self.received_bytes_max) = (ahead_bytes, received_bytes);
    }

    /// Adds the next batch. `void` are its records outside their coordinators' tenures, ascending.
    pub fn add(&mut self, batch: &Batch, void: &[Timestamp]) {
        for (at, record) in batch.records.iter().cloned() {
            let kind = match Forget::of(&record.transaction) {
                _ if void.binary_search(&at).is_ok() => Kind::Void,
                Some(forget) => Kind::Forget(forget),
                None => Kind::Routed(Route::of(&record.transaction, self.layout.map())),
            };
            if let Kind::Routed(route) = kind {
                assert!(
                    route.participants.contains(self.group),
                    "I-28: {} holds {at} of {route:?}",
                    self.group
                );
            }
            self.slots.push_back(Slot {
                at,
                record,
                kind,
                is_begun: false,
                given: None,
                effects: None,
                has_result: false,
            });
        }
    }

    /// Takes what `giver` says of the record at `at`. It may come early, late, and more than once.
    /// Without room it is dropped, and will be [missing](Participant::missing).
    pub fn receive(&mut self, giver: GroupId, at: Timestamp, given: Given) {
        // A replica that is far behind needs the early ones first.
        while self.received_bytes >= self.received_bytes_max
            && let Some(last) = self.received.last_entry().filter(|last| *last.key() > at)
        {
            self.received_bytes -= last.remove().iter().map(|(_, given)| given.weight()).sum::<usize>();
        }
        let has_room = self.received_bytes < self.received_bytes_max || self.first() == Some(at);
        if given == Given::Forgotten || !has_room {
            return;
        }
        let received = self.received.entry(at).or_default();
        if received.iter().all(|(known, _)| *known != giver) {
            self.received_bytes += given.weight();
            received.push((giver, given));
            if self.schedule.is_running(at) {
                self.woken.insert(at);
            }
        }
    }

    /// The first record that is not applied.
    pub fn first(&self) -> Option<Timestamp> {
        self.slots.front().map(|slot| slot.at)
    }

    /// The size of all contributions that were made so far.
    pub fn made_bytes(&self) -> u64 {
        self.made_bytes
    }

    /// The records that have their results, applied or not.
    pub fn reach(&self) -> Reach {
        let below = self.slots.iter().take_while(|slot| slot.at.hlc <= self.highest);
        Reach {
            upto: self.highest,
            except: below.filter(|slot| !slot.has_result).map(|slot| slot.at).collect(),
        }
    }

    /// Removes and returns the contributions that were made since the last call.
    pub fn take_gifts(&mut self) -> Vec<Gift> {
        std::mem::take(&mut self.gifts)
    }

    /// Removes and returns the ends of the transactions whose home this group is. They need not be
    /// applied yet. A [`Forget`] is among them if more may be left to delete.
    pub fn take_ended(&mut self) -> Vec<Settlement> {
        std::mem::take(&mut self.ended)
    }

    /// Removes and returns the digests of the results that other groups must have too.
    pub(crate) fn take_sums(&mut self) -> Vec<PairSum> {
        std::mem::take(&mut self.sums)
    }

    /// Removes and returns the prices of the costly transactions since the last call.
    pub(crate) fn take_prices(&mut self) -> Vec<(Timestamp, u64)> {
        std::mem::take(&mut self.prices)
    }

    /// Returns the result of the first record, if that lies at or below `upto`. The caller must
    /// apply it to `executor` before any other call. If the record has to wait, this evaluates the
    /// later ones that may go ahead, and returns none. `announce` is called before each thunk.
    ///
    /// # Panics
    ///
    /// The thunk of a record is not registered.
    pub fn next<V: Versions>(
        &mut self,
        executor: &SerialExecutor<V>,
        upto: Hlc,
        mut announce: impl FnMut(Timestamp),
    ) -> Option<Computed> {
        self.drop_received(executor.last);
        let first = self.first().filter(|first| first.hlc <= upto)?;
        if self.planned == 0 {
            let computed = self.attempt(0, executor, &mut announce)?;
            return Some(self.pass(computed));
        }
        if matches!(self.slots[0].kind, Kind::Forget(_)) && self.schedule.is_running(first) {
            self.woken.insert(first);
        }
        while !self.schedule.is_evaluated(first) {
            let has_room = self.schedule.bytes() + self.given_bytes < self.ahead_bytes_max;
            let at = match self.woken.first() {
                Some(woken) if has_room || *woken == first => self.woken.pop_first()?,
                _ if has_room || !self.schedule.is_running(first) => self.schedule.take()?.0,
                _ => return None,
            };
            let place = self.place(at).expect("a record that is not evaluated has its slot");
            if let Some(computed) = self.attempt(place, executor, &mut announce) {
                self.slots[place].has_result = true;
                self.highest = self.highest.max(at.hlc);
                self.schedule.end(computed);
            }
        }
        self.planned -= 1;
        let computed = self.schedule.pass_first().expect("the first record is evaluated");
        Some(self.pass(computed))
    }

    /// Lets the records that were added so far pass earlier ones that wait. Returns whether that is
    /// new for any of them.
    ///
    /// This costs about as much as to evaluate them. So call it only when no contribution that
    /// [`Participant::next`] waits for is at hand.
    pub fn go_ahead(&mut self) -> bool {
        for slot in self.slots.range(self.planned..) {
            let mut record = Arc::clone(&slot.record);
            if self.layout.is_planted(GroupBug::IgnorePending) {
                Arc::make_mut(&mut record).transaction.footprint = Footprint::new();
            }
            let role = self.role_of(&record.transaction);
            self.schedule.add_as(slot.at, record, role);
        }
        std::mem::replace(&mut self.planned, self.slots.len()) < self.slots.len()
    }

    fn role_of(&self, transaction: &Transaction) -> Role {
        let (footprint, map) = (&transaction.footprint, self.layout.map());
        let is_order = |key: &Key| key.as_bytes().starts_with(OWN_PREFIX.as_bytes()) || Order::is_under(key);
        let has_mark = |wanted| Mark::among(&footprint.reads).any(|mark| mark == wanted);
        let has_keys = || {
            let mut keys = footprint.reads.iter().chain(&footprint.writes);
            keys.any(|key| map.owner(key) == self.group && Mark::of(key) != Some(Mark::Home(self.group)))
                || footprint
                    .ranges
                    .iter()
                    .any(|range| map.owners(range).contains(self.group))
        };
        if has_mark(Mark::Open(self.group)) {
            Role::Open
        } else if has_mark(Mark::Everywhere) || footprint.writes.iter().any(is_order) {
            Role::Order
        } else if has_mark(Mark::Home(self.group)) && !has_keys() {
            Role::Keyless
        } else {
            Role::Declared
        }
    }

    /// Removes the first slot, and adds the rows of its contribution to its result.
    fn pass(&mut self, computed: Computed) -> Computed {
        let slot = self.slots.pop_front().expect("a result has its slot");
        assert_eq!(
            slot.at,
            computed.settlement().record,
            "I-26: results are applied in order"
        );
        self.highest = self.highest.max(slot.at.hlc);
        self.drop_received(slot.at);
        self.fetched = self.fetched.saturating_sub(1);
        let Some(given) = slot.given else { return computed };
        self.given_bytes -= given.weight();
        computed.writing(kept::rows(slot.at, &given))
    }

    fn drop_received(&mut self, applied: Timestamp) {
        while let Some(first) = self.received.first_entry().filter(|first| *first.key() <= applied) {
            self.received_bytes -= first.remove().iter().map(|(_, given)| given.weight()).sum::<usize>();
        }
    }

    /// Tries a record that waits for no earlier one.
    fn attempt<V: Versions>(
        &mut self,
        place: usize,
        executor: &SerialExecutor<V>,
        announce: impl FnOnce(Timestamp),
    ) -> Option<Computed> {
        self.fetch(place, executor);
        let Slot {
            at,
            record,
            kind,
            is_begun,
            given,
            effects,
            ..
        } = &mut self.slots[place];
        let (at, transaction) = (*at, &record.transaction);
        let passed = || Computed::passed(at, transaction.id);
        let route = match *kind {
            Kind::Routed(route) => route,
            Kind::Void => return Some(passed()),
            Kind::Forget(_) if place > 0 => return None,
            Kind::Forget(forget) => {
                let deleted = kept::forget(executor.versions(), forget);
                self.ended
                    .extend((!deleted.is_empty()).then(|| passed().settlement().clone()));
                return Some(passed().writing(deleted));
            }
        };
        let (group, layout) = (self.group, &*self.layout);
        let below = if layout.is_planted(GroupBug::ReadLatest) {
            Timestamp::last_at(Hlc::MAX)
        } else {
            at
        };
        let open = Route::open_in(transaction);
        let view = Whole {
            is_open: open == Some(group),
            own: Own {
                group,
                map: layout.map(),
                versions: executor.versions(),
                schedule: &self.schedule,
                at: below,
            },
            footprint: &transaction.footprint,
            received: self.received.get(&at).map_or(&[], Vec::as_slice),
            given: None,
        };
        let mut case = Case {
            at,
            transaction,
            route,
            open,
            layout,
            executor,
            journal: &self.journal,
            view,
        };
        let is_new = !std::mem::replace(is_begun, true);
        let repeated = is_new.then(|| case.repeated()).flatten();
        let receivers = route.evaluators.without(group);
        let mut give = |contribution: Contribution| {
            let contribution = Arc::new(contribution);
            self.given_bytes += contribution.weight();
            self.made_bytes += contribution.weight() as u64;
            self.gifts.push(Gift {
                at,
                receivers,
                contribution: Arc::clone(&contribution),
            });
            Some(contribution)
        };
        // The home of an open record needs only its outcome.
        let tells_outcome = case.view.is_open && !receivers.is_empty();
        if is_new && !receivers.is_empty() && !tells_outcome {
            *given = give(
                repeated
                    .as_ref()
                    .map_or_else(|| case.contribution(), |_| Contribution::Repeated),
            );
        }
        case.view.given = given.as_deref();
        let run = || {
            let known = effects.take().map(|effects| *effects);
            known.is_none().then(|| announce(at));
            known
        };
        let (computed, is_home) = match repeated.map_or_else(|| case.verdict(run, &mut self.sums), Verdict::Ended) {
            Verdict::Ended(computed) => (computed, true),
            Verdict::Done(computed) => (computed, false),
            Verdict::Pending => return None,
        };
        if tells_outcome {
            *given = give(Contribution::Target(Some(Ended {
                effective: at,
                content: Content::UNKNOWN,
                outcome: computed.settlement().outcome.clone(),
            })));
        }
        if computed.price() >= COSTLY_FROM && (is_home || tells_outcome) {
            self.prices.push((at, computed.price()));
        }
        self.ended.extend(is_home.then(|| computed.settlement().clone()));
        Some(computed)
    }

    /// Announces this group's keys in the next records, see [`Versions::expect`].
    fn fetch<V: Versions>(&mut self, place: usize, executor: &SerialExecutor<V>) {
        if place >= self.fetched && place + 1 < self.slots.len() {
            self.fetched = self.slots.len().min(place + EXPECTED);
            let footprints = self
                .slots
                .range(place..self.fetched)
                .map(|slot| &slot.record.transaction.footprint);
            let keys = footprints.flat_map(|footprint| footprint.writes.iter().chain(&footprint.reads));
            executor
                .versions()
                .expect(keys.filter(|key| self.layout.map().owner(key) == self.group));
        }
    }

    fn place(&self, at: Timestamp) -> Option<usize> {
        self.slots.binary_search_by_key(&at, |slot| slot.at).ok()
    }

    /// The groups from which the record at `at` still needs an answer.
    pub fn awaited(&self, at: Timestamp) -> GroupSet {
        self.place(at)
            .map_or_else(GroupSet::default, |place| self.awaited_by(&self.slots[place]))
    }

    fn awaited_by(&self, slot: &Slot) -> GroupSet {
        match slot.kind {
            Kind::Routed(route) if route.is_across() && route.evaluators.contains(self.group) && !slot.has_result => {
                let received = self.received.get(&slot.at).into_iter().flatten();
                received.fold(route.participants.without(self.group), |rest, (giver, _)| {
                    rest.without(*giver)
                })
            }
            Kind::Routed(_) | Kind::Void | Kind::Forget(_) => GroupSet::default(),
        }
    }

    /// For each group, the first records that still need its answer.
    pub fn missing(&self) -> BTreeMap<GroupId, Vec<Timestamp>> {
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

    /// What the group can say now of these records, as far as one answer has room. Every record of
    /// the group up to the highest of them must have been added (I-24).
    pub fn answer<V: Versions>(&self, executor: &SerialExecutor<V>, records: &[Timestamp]) -> Vec<(Timestamp, Given)> {
        let given = |at: &Timestamp| match self.place(*at) {
            Some(place) => Some((*at, Given::Present(self.slots[place].given.clone()?))),
            None => Some((*at, kept::given(executor.versions(), *at))),
        };
        let mut bytes = 0;
        let has_room = |(_, given): &(_, Given)| {
            let before = bytes;
            bytes += given.weight();
            before < CONTRIBUTION_BYTES_MAX
        };
        records.iter().filter_map(given).take_while(has_room).collect()
    }

    /// What the group has of a query's first page at the snapshot `at`; none while a record that
    /// waits may change that. Every record up to `at` must have been added.
    pub fn read<V: Versions>(
        &self,
        executor: &SerialExecutor<V>,
        at: Hlc,
        query: &Query,
    ) -> Option<Result<Values, Unread>> {
        self.read_with(Pager::of_groups(query, Some(at)), executor, (at, query))
    }

    /// The same with this pager.
    pub(crate) fn read_with<V: Versions>(
        &self,
        pager: Pager,
        executor: &SerialExecutor<V>,
        (at, query): (Hlc, &Query),
    ) -> Option<Result<Values, Unread>> {
        let is_applied = self.first().is_none_or(|first| first.hlc > at);
        if !is_applied && (self.planned < self.slots.len() || !self.schedule.is_settled(query)) {
            return None;
        }
        let versions = executor.versions();
        if at < versions.oldest() {
            return Some(Err(Unread::Collected(versions.oldest())));
        }
        let at = if self.layout.is_planted(GroupBug::OwnBounds) {
            at.max(versions.evaluated())
        } else {
            at
        };
        let own = Own {
            group: self.group,
            map: self.layout.map(),
            versions,
            schedule: &self.schedule,
            at: Timestamp::last_at(at),
        };
        Some(Ok(pager.part(&own, query, |key| own.map.owner(key) == own.group)))
    }
}
