//! Groups come to what one serial executor comes to, whenever their contributions arrive.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll::time::Hlc;
use plimsoll_core::groups::{GroupBug, GroupId, GroupMap, Layout, Route};
use plimsoll_core::handoff::Batch;
use plimsoll_core::record::legacy;
use plimsoll_core::thunk::{Guarded, Guards, Registry, Reservations};
use plimsoll_core::transaction::{Outcome, Record, Settlement, ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::executor::{Participant, SerialExecutor};
use plimsoll_store::MemoryVersions;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::{ACCOUNTS, Audit, Pay, audit, by_tens, pay};

const NOW_MS: u64 = 1_800_000_000_000;
const END: Hlc = Hlc::from_unix_millis(NOW_MS + 1_000);

fn registry() -> Arc<Registry> {
    let mut registry = Registry::with_builtins();
    registry.register::<Pay>().unwrap();
    registry.register::<Audit>().unwrap();
    registry.register::<Peek>().unwrap();
    Arc::new(registry)
}

fn id(number: u8) -> TransactionId {
    TransactionId::from_parts(NOW_MS, [number; 10])
}

fn admitted<T: Thunk>(number: u8, thunk: &T) -> Transaction {
    // A guarded call comes only in the bytes of an earlier release.
    let call = legacy::unwrap(ThunkId::of::<T>(), client::arguments(thunk).unwrap());
    client::admit_submitted(&registry(), id(number), call).unwrap()
}

/// One replica of each of three groups.
struct Groups {
    layout: Arc<Layout>,
    replicas: BTreeMap<GroupId, (Participant, SerialExecutor<MemoryVersions>)>,
    ended: Vec<Settlement>,
}

impl Groups {
    fn new() -> Self {
        let map = GroupMap::new(3, by_tens(3)).unwrap();
        Self::of(Layout::new(map, |_| vec![NodeId::new(1)]).unwrap())
    }

    fn of(layout: Layout) -> Self {
        let layout = Arc::new(layout);
        let replica = |group| {
            (
                Participant::new(group, Arc::clone(&layout)),
                SerialExecutor::new(registry(), MemoryVersions::default()),
            )
        };
        let replicas = layout.map().all().iter().map(|group| (group, replica(group))).collect();
        Self {
            layout,
            replicas,
            ended: Vec::new(),
        }
    }

    /// Hands a record to its participants, but for `lost`. Returns it if all have it.
    fn add(&mut self, place: u8, transaction: Transaction, lost: GroupId) -> Option<(Timestamp, Arc<Record>)> {
        // Two records share each time.
        let (hlc, node) = (
            Hlc::from_unix_millis(NOW_MS + u64::from(place / 2)),
            NodeId::new(place.into()),
        );
        let participants = Route::of(&transaction, self.layout.map()).participants;
        let mut batch = Batch {
            records: vec![(Timestamp { hlc, node }, Arc::new(Record { hlc, transaction }))],
            upto: hlc,
        };
        for group in participants.without(lost).iter() {
            self.replicas.get_mut(&group).unwrap().0.add(&batch, &[]);
        }
        batch.records.pop().filter(|_| !participants.contains(lost))
    }

    /// Lets each group evaluate, and ask for what it misses. `arrives` picks among the answers.
    fn round(&mut self, goes_ahead: bool, mut arrives: impl FnMut() -> bool) {
        for group in self.layout.map().all().iter() {
            let (participant, executor) = self.replicas.get_mut(&group).unwrap();
            let bound = Batch {
                records: Vec::new(),
                upto: END,
            };
            let mut run = executor.begin(&bound);
            if goes_ahead {
                participant.go_ahead();
            }
            while let Some(computed) = participant.next(executor, END, drop) {
                executor.apply(&mut run, computed);
            }
            self.ended.extend(participant.take_ended());
            for (giver, records) in participant.missing() {
                let (asked, executor) = &self.replicas[&giver];
                for (at, given) in asked.answer(executor, &records).into_iter().filter(|_| arrives()) {
                    self.replicas.get_mut(&group).unwrap().0.receive(giver, at, given);
                }
            }
        }
    }

    /// Delivers what the groups have sent unasked.
    fn carry_gifts(&mut self) {
        for giver in self.layout.map().all().iter() {
            for gift in self.replicas.get_mut(&giver).unwrap().0.take_gifts() {
                for receiver in gift.receivers.iter() {
                    let (participant, _) = self.replicas.get_mut(&receiver).unwrap();
                    participant.receive(giver, gift.at, gift.given());
                }
            }
        }
    }
}

#[test]
fn groups_agree_with_one_executor_over_the_records_that_all_participants_have() {
    for seed in 0..100 {
        let (mut random, mut groups) = (Xoshiro256PlusPlus::seed_from_u64(seed), Groups::new());
        let draw = |number| match random.random_range(0..10) {
            0 => client::resolve(id(number), id(random.random_range(0..40))),
            1 => admitted(number, &audit(4)),
            _ => admitted(
                number,
                &pay(random.random_range(2..8) * 5, random.random_range(2..8) * 5, 400),
            ),
        };
        let transactions: Vec<_> = (0..40).map(draw).collect();
        let add = |place| {
            groups.add(
                place,
                transactions[random.random_range(0..40)].clone(),
                GroupId::new(random.random_range(1..20)),
            )
        };
        let records = (0..60).filter_map(add).collect();
        let mut serial = SerialExecutor::new(registry(), MemoryVersions::default());
        let expected = serial.evaluate(&Batch { records, upto: END }).settlements;

        for _ in 0..1_000 {
            groups.round(random.random_bool(0.3), || random.random_bool(0.4));
            if random.random_bool(0.1) {
                groups.carry_gifts();
            }
        }
        assert!(
            groups
                .replicas
                .values()
                .all(|(participant, _)| participant.first().is_none()),
            "seed {seed}"
        );
        assert!(
            expected.iter().all(|settlement| groups.ended.contains(settlement)),
            "seed {seed}"
        );
        // A home may repeat an earlier outcome for a void record.
        let is_known = |one: &Settlement| expected.contains(one) || one.effective < one.record;
        assert!(groups.ended.iter().all(is_known), "seed {seed}");
        for key in (10..40).map(|account| ACCOUNTS.key(account)) {
            for (group, (_, executor)) in &groups.replicas {
                let expected = serial
                    .get(END, &key)
                    .unwrap()
                    .filter(|_| groups.layout.map().owner(&key) == *group);
                assert_eq!(executor.get(END, &key).unwrap(), expected, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_pending_record_holds_up_only_what_may_read_its_writes() {
    let mut groups = Groups::new();
    for (number, (from, to)) in (0..).zip([(10, 20), (10, 11), (12, 13)]) {
        groups.add(number, admitted(number, &pay(from, to, 1)), GroupId::ROOT);
    }
    let reads = |groups: &Groups, account| {
        let (participant, executor) = &groups.replicas[&GroupId::FIRST];
        participant
            .read(executor, END, &Query::keys([ACCOUNTS.key(account)]))
            .is_some()
    };
    groups.round(false, || false);
    assert!(groups.ended.is_empty() && !reads(&groups, 13));
    groups.round(true, || false);
    assert_eq!(
        groups.ended.iter().map(|settlement| settlement.id).collect::<Vec<_>>(),
        [id(2)]
    );
    assert!(reads(&groups, 13) && !reads(&groups, 11));
    (0..2).for_each(|_| groups.round(false, || true));
    assert!(groups.ended.len() == 3 && reads(&groups, 11));
}

/// Clients that retry behind a backlog send each id to many fronts.
#[test]
fn repetitions_that_wait_for_each_other_do_not_take_an_exchange_each() {
    let exchanges = |records_per_id: u8| {
        let (mut groups, mut exchanges) = (Groups::new(), 0);
        // Each group is the home of one payment, and a partner in another.
        let ring = [(1, 10, 20), (2, 20, 30), (3, 30, 10)].map(|(home, from, to)| {
            let mut payment = admitted(home, &pay(from, to, 1));
            let mark = Key::from(vec![0xff, 0xff, b'@', b'h', home]);
            payment.footprint = payment.footprint.read(mark);
            assert_eq!(Route::of(&payment, groups.layout.map()).home, GroupId::new(home.into()));
            payment
        });
        for place in 0..3 * records_per_id {
            groups.add(place, ring[usize::from(place % 3)].clone(), GroupId::ROOT);
        }
        while groups.ended.len() < 3 * usize::from(records_per_id) {
            groups.round(true, || false);
            groups.carry_gifts();
            exchanges += 1;
            assert!(exchanges < 1_000);
        }
        let firsts = groups.ended.iter().filter(|ended| ended.record == ended.effective);
        assert_eq!(firsts.count(), 3);
        exchanges
    };
    assert_eq!(exchanges(40), exchanges(4));
}

/// Reads a key of the system that lies in its declared range.
#[thunk(scans(KeyRange::from(ACCOUNTS.key(0))), writes(ACCOUNTS.key(first), ACCOUNTS.key(second)))]
fn peek(tx: &mut Evaluation<'_>, first: u64, second: u64) -> Result<bool, Abort> {
    ACCOUNTS.put(tx, first, &1)?;
    ACCOUNTS.put(tx, second, &1)?;
    Ok(tx.get(&Reservations::key())?.is_some())
}

/// Only the first group has these keys, and no contribution carries them for a range. So the groups
/// would see different values.
#[test]
fn a_range_without_an_end_gives_no_group_the_keys_of_the_system() {
    let mut groups = Groups::new();
    for (number, second) in (0..).zip([11, 20]) {
        groups.add(number, admitted(number, &peek(10, second)), GroupId::ROOT);
    }
    (0..4).for_each(|_| groups.round(false, || true));
    assert_eq!(groups.ended.len(), 2);
    for Settlement { outcome, .. } in &groups.ended {
        assert!(
            matches!(outcome, Outcome::Aborted(Abort::Undeclared { .. })),
            "{outcome:?}"
        );
    }
}

#[test]
fn two_starts_under_one_id_take_effect_once_although_they_write_in_different_groups() {
    let commits = |bug: Option<GroupBug>| {
        let nodes = [1, 2, 3].map(NodeId::new);
        let mut layout = Layout::zoned(GroupMap::new(3, by_tens(3)).unwrap(), &nodes, 1).unwrap();
        bug.into_iter().for_each(|bug| layout.plant(bug));
        let mut groups = Groups::of(layout);
        for (place, account) in [(1, 20), (2, 30)] {
            let arguments = client::arguments(&pay(account, account + 1, 1)).unwrap();
            let mut start = admitted(
                7,
                &Guarded::new(&ThunkId::of::<Pay>(), arguments, Guards::default(), None),
            );
            groups.layout.mark(&mut start);
            groups.add(place, start, GroupId::ROOT);
        }
        (0..5).for_each(|_| groups.round(true, || true));
        assert_eq!(groups.ended.len(), 2);
        groups
            .ended
            .iter()
            .filter(|ended| ended.record == ended.effective)
            .count()
    };
    assert_eq!([commits(None), commits(Some(GroupBug::HomeByKey))], [1, 2]);
}
