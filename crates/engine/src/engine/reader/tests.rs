//! Tests of the reader while evaluation continues: pages, room for answers, and snapshots that are
//! dropped.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use crate::engine::state::snapshot::Snapshot;
use crate::engine::*;
use crate::executor::{self, Pager};
use crate::replica::MemoryState;
use crate::{client, executor::SnapshotError};
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::{GroupId, NodeId, TransactionId};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::limits::{ANSWERS_BYTES_MAX, ENTRY_BYTES, PAGE_BYTES_MAX, VALUE_BYTES_MAX, VERSION_RETENTION};
use plimsoll_core::query::{PageEnd, Query, Scan};
use plimsoll_core::thunk::{Put, Registry};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, ThunkId};
use plimsoll_protocol::{Refusal, Reply, SyncMark};

const START_MS: u64 = 1_800_000_000_000;

/// A caller that belongs to a client, and never goes away.
#[derive(Debug)]
struct Client(Arc<ClientShare>);

impl Caller for Client {
    fn is_gone(&self) -> bool {
        false
    }

    fn share(&self) -> Option<&Arc<ClientShare>> {
        Some(&self.0)
    }
}

struct Bench {
    registry: Arc<Registry>,
    worker: Worker<MemoryState>,
    reader: Reader<MemoryState, Client>,
    at: Hlc,
}

impl Bench {
    fn new() -> Self {
        let registry = Arc::new(Registry::with_builtins());
        let state = MemoryState::new(Arc::clone(&registry));
        let worker = Worker::new(NodeId::new(1), state, Policy::default());
        let reader = Reader::beside(&worker);
        let at = Hlc::from_unix_millis(START_MS);
        Self {
            registry,
            worker,
            reader,
            at,
        }
    }

    /// Writes these entries after so much time.
    fn put(&mut self, after: Duration, entries: Vec<(Key, Value)>) {
        self.at = self.at.plus(after);
        let (hlc, node) = (self.at, NodeId::new(1));
        let id = TransactionId::from_parts(hlc.unix_millis(), *b"random ten");
        let arguments = client::arguments(&Put { entries }).unwrap();
        let transaction = client::admit(&self.registry, id, ThunkId::of::<Put>(), arguments).unwrap();
        let records = vec![(Timestamp { hlc, node }, Arc::new(Record { hlc, transaction }))];
        let batch = Batch { records, upto: hlc };
        let behind = SyncMark::default();
        let mut done = Vec::<Done<Client>>::new();
        let (batch, void) = (batch.into(), Vec::new());
        let tasks = vec![(GroupId::ROOT, Task::Evaluate { batch, void })];
        self.worker.run(Work::Tasks { tasks, behind }, &mut done).unwrap();
    }

    fn ask(&mut self, client: &Arc<ClientShare>, query: Query) -> Answer {
        let (at, caller) = (self.at, Client(Arc::clone(client)));
        let mut question = Question::Read { at, query, caller };
        loop {
            let mut done = Vec::new();
            self.reader.run(question, &mut done).unwrap();
            match done.pop() {
                Some(Done::Answer(_, answer)) => return answer,
                Some(Done::Ask(next)) => question = next,
                other => panic!("{other:?}"),
            }
        }
    }

    /// Reads a query in slices of at most so many bytes, and joins them.
    fn read_in_slices(&self, query: &Query, bytes_max: usize) -> executor::Answer {
        let shared = self.worker.shared();
        let (mut whole, mut rest, mut ends) = (executor::Answer::default(), query.clone(), PageEnd::default());
        loop {
            let mut pager = Pager::slice(self.at, bytes_max);
            let slice = Snapshot::new(&shared, self.at).read(&rest, &mut pager).unwrap();
            assert!(pager.taken() <= bytes_max);
            whole.append(slice.found, ends.within.is_some());
            let Some(end) = slice.end else {
                return whole;
            };
            assert_ne!(end, PageEnd::default(), "every slice goes on");
            rest = rest.behind(&end);
            ends = ends.then(end);
            assert_eq!(rest, query.behind(&ends), "they end together where the last one does");
        }
    }

    /// Reads a query in pages and joins them. Returns the number of pages too.
    fn read_in_pages(&mut self, mut query: Query) -> (executor::Answer, usize) {
        let (mut whole, mut is_within) = (executor::Answer::default(), false);
        for pages in 1.. {
            let Answer::Rows(Ok(page), _) = self.ask(&Arc::default(), query.clone()) else {
                panic!("there is room");
            };
            whole.append(page.found, is_within);
            let Some(end) = page.end else {
                return (whole, pages);
            };
            query = query.behind(&end);
            is_within = end.within.is_some();
        }
        unreachable!("a query ends")
    }
}

fn key(number: u8) -> Key {
    Key::from(format!("{number:03}").as_str())
}

fn range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        (any::<u8>(), any::<u8>()).prop_map(|(from, to)| KeyRange::new(key(from), key(to))),
        any::<u8>().prop_map(|from| KeyRange::from(key(from))),
        Just(KeyRange::from(Key::default())),
    ]
}

fn scan() -> impl Strategy<Value = Scan> {
    let limit = prop_oneof![0_usize..300, Just(usize::MAX)];
    (range(), limit, any::<bool>()).prop_map(|(range, limit, is_forward)| match is_forward {
        true => Scan::forward(range, limit),
        false => Scan::backward(range, limit),
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn pages_of_any_size_join_to_what_one_read_gives(
        entries in prop::collection::btree_map(any::<u8>(), 0_usize..100, 0..200),
        keys in prop::collection::vec(any::<u8>(), 0..20),
        ranges in prop::collection::vec(scan(), 0..5),
        bytes_max in 3 + 100 + 2 * ENTRY_BYTES..20_000,
    ) {
        let mut bench = Bench::new();
        let entries = entries.into_iter().map(|(number, bytes)| (key(number), Value::new(vec![number; bytes])));
        bench.put(Duration::from_millis(1), entries.collect());
        let query = Query { keys: keys.into_iter().map(key).collect(), ranges };
        let expected = crate::replica::ReplicaState::read(&*bench.worker.state(), bench.at, &query).unwrap();
        prop_assert_eq!(&bench.read_in_slices(&query, bytes_max), &expected);
        prop_assert_eq!(bench.read_in_pages(query).0, expected);
    }
}

/// Writes one of the largest possible values, and returns its key.
fn large(bench: &mut Bench) -> Key {
    let large = key(1);
    let value = Value::new(vec![7; VALUE_BYTES_MAX - 1_000]);
    bench.put(Duration::from_millis(1), vec![(large.clone(), value)]);
    large
}

#[test]
fn a_large_value_that_is_asked_for_a_thousand_times_comes_in_pages() {
    let mut bench = Bench::new();
    let large = large(&mut bench);
    let query = Query::keys(vec![large.clone(); 1_000]);
    let Answer::Rows(Ok(page), _) = bench.ask(&Arc::default(), query.clone()) else {
        panic!("there is room");
    };
    assert_eq!(page.found.keys.len(), PAGE_BYTES_MAX / VALUE_BYTES_MAX);
    let (found, pages) = bench.read_in_pages(query);
    assert_eq!((found.keys.len(), pages), (1_000, 250));
    // The same bound holds for ranges, although one step could look at 256 entries.
    let scans = Query {
        keys: Vec::new(),
        ranges: vec![Scan::forward(KeyRange::from(Key::default()), usize::MAX); 2_000],
    };
    let Answer::Rows(Ok(page), _) = bench.ask(&Arc::default(), scans) else {
        panic!("there is room");
    };
    assert_eq!(page.found.ranges.len(), PAGE_BYTES_MAX / VALUE_BYTES_MAX);
}

#[test]
fn thousands_of_scans_over_many_rows_come_in_pages_and_evaluation_goes_on_between_their_slices() {
    let mut bench = Bench::new();
    for part in 0..20_u32 {
        let row = |number: u32| (Key::new((part * 1_000 + number).to_be_bytes()), Value::new([7; 20]));
        bench.put(Duration::from_millis(1), (0..1_000).map(row).collect());
    }
    let query = Query {
        keys: Vec::new(),
        ranges: vec![Scan::forward(KeyRange::from(Key::default()), usize::MAX); 2_000],
    };
    let (at, caller) = (bench.at, Client(Arc::default()));
    let mut question = Question::Read { at, query, caller };
    let mut slices = 0;
    let page = loop {
        let mut done = Vec::new();
        bench.reader.run(question, &mut done).unwrap();
        match done.pop() {
            Some(Done::Answer(_, Answer::Rows(Ok(page), _))) => break page,
            Some(Done::Ask(next)) => question = next,
            other => panic!("{other:?}"),
        }
        slices += 1;
        bench.put(Duration::from_millis(1), vec![(key(1), "written meanwhile".into())]);
        assert_eq!(bench.worker.evaluated(), bench.at);
    };
    let rows: usize = page.found.ranges.iter().map(Vec::len).sum();
    assert!(slices > 10, "{slices} slices");
    assert!(
        page.end.is_some() && rows * ENTRY_BYTES <= PAGE_BYTES_MAX,
        "{rows} rows"
    );
}

#[test]
fn a_short_read_does_not_wait_for_the_long_ones_before_it() {
    let mut bench = Bench::new();
    let large = large(&mut bench);
    let mut done = Vec::new();
    let mut ask = |query, done: &mut Vec<_>| {
        let (at, caller) = (bench.at, Client(Arc::default()));
        bench.reader.run(Question::Read { at, query, caller }, done).unwrap();
    };
    for _ in 0..5 {
        ask(Query::keys(vec![large.clone(); 3]), &mut done);
    }
    assert!(
        matches!(done[..], [Done::Ask(Question::GoOn)]),
        "one question goes on with all of them"
    );
    ask(Query::keys([key(9)]), &mut done);
    assert!(matches!(done.pop(), Some(Done::Answer(..))));
    let mut answers = 0;
    for turn in 1.. {
        let Some(Done::Ask(question)) = done.pop() else {
            break;
        };
        bench.reader.run(question, &mut done).unwrap();
        done.retain(|done| {
            let is_answer = matches!(done, Done::Answer(..));
            answers += usize::from(is_answer);
            !is_answer
        });
        assert!(answers == 0 || turn > 5, "they take turns");
    }
    assert_eq!(answers, 5);
}

#[test]
fn a_client_who_takes_no_answers_is_refused_and_another_one_is_answered() {
    let mut bench = Bench::new();
    let large = large(&mut bench);
    let many = Query::keys(vec![large; 300]);
    let (slow, honest) = (Arc::default(), Arc::default());
    let mut answers = Vec::new();
    let refused = loop {
        match bench.ask(&slow, many.clone()) {
            Answer::Rows(Ok(_), held) => answers.push(held),
            other => break other,
        }
    };
    let limit = ANSWERS_BYTES_MAX;
    assert_eq!(refused, Answer::Reply(Reply::Refused(Refusal::AnswersWait { limit })));
    assert!((7..10).contains(&answers.len()), "{} pages are held", answers.len());
    assert!(matches!(bench.ask(&honest, many.clone()), Answer::Rows(Ok(_), _)));
    answers.clear();
    assert!(
        matches!(bench.ask(&slow, many), Answer::Rows(Ok(_), _)),
        "it has taken them"
    );
}

#[test]
fn a_snapshot_that_is_collected_between_two_pages_is_named() {
    let mut bench = Bench::new();
    let first = large(&mut bench);
    let at = bench.at;
    let shared = bench.worker.shared();
    let query = Query::keys([first.clone(), first]);
    let read = |query: &Query| Snapshot::new(&shared, at).read(query, &mut Pager::slice(at, VALUE_BYTES_MAX));
    let end = read(&query).unwrap().end.expect("the second does not fit");
    bench.put(2 * VERSION_RETENTION, vec![(key(2), "later".into())]);
    match read(&query.behind(&end)) {
        Err(SnapshotError::Collected { at: missing, oldest }) => assert!(missing == at && oldest > at),
        other => panic!("{other:?}"),
    }
}

#[test]
fn direction_counts_for_what_is_left_of_a_range() {
    let all = Scan::backward(KeyRange::new(key(1), key(9)), 5);
    let end = PageEnd {
        keys: 0,
        ranges: 0,
        within: Some((key(7), 2)),
    };
    let rest = Query::scan(all).behind(&end).ranges.remove(0);
    assert_eq!((rest.limit, rest.direction), (3, Direction::Backward));
    assert!(rest.range.contains(&key(6)) && !rest.range.contains(&key(7)));
}

#[test]
fn once_the_first_piece_of_a_snapshot_is_taken_all_that_may_be_under_way_are_sent() {
    use plimsoll_core::handoff::{PIECES_IN_FLIGHT, SnapshotRequest};
    let mut bench = Bench::new();
    for number in 0..40 {
        bench.put(
            Duration::from_millis(1),
            vec![(key(number), Value::new(vec![number; VALUE_BYTES_MAX]))],
        );
    }
    let (shared, mut pieces) = (bench.worker.shared(), crate::engine::state::pieces::Pieces::default());
    let mut serve = |bound, cursor| {
        let (epoch, above) = (plimsoll_core::id::Epoch::FIRST, Hlc::ZERO);
        let request = SnapshotRequest {
            epoch,
            above,
            bound,
            cursor,
        };
        pieces.serve(&shared, NodeId::new(2), request).unwrap()
    };
    let [first] = &serve(None, Vec::new())[..] else {
        panic!("the first piece goes alone")
    };
    let first = executor::Chunk::from_bytes(first).unwrap();
    let rest = serve(Some(first.heading().bound), first.next().unwrap().to_bytes());
    assert_eq!(rest.len(), PIECES_IN_FLIGHT);

    // All of them are lost, which must cost one timeout and not one for each.
    let mut serve_after =
        |piece: &executor::Chunk| serve(Some(piece.heading().bound), piece.next().unwrap().to_bytes());
    assert!(serve_after(&first) == rest[..1], "only the requested piece is repeated");
    let second = executor::Chunk::from_bytes(&rest[0]).unwrap();
    assert!(serve_after(&second).starts_with(&rest[1..]), "then all the others are");
}
