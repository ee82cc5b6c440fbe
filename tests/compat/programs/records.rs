//! Draws records as levels 2 to 6 have logged them, and prints what each means: its thunk, build,
//! trust, route, argument hash and outcome. `data/records-6.tar.xz` has what release 0.5.0 prints.
//!
//! The bytes are put together by hand, so that they depend on no release's encoder.

use std::collections::BTreeMap;

use plimsoll::id::{GroupId, NodeId};
use plimsoll::key::{Direction, Key, KeyRange, Value};
use plimsoll::thunk::{Evaluation, Put, Registry, Thunk};
use plimsoll::time::{Hlc, Timestamp};
use serde::{Deserialize, Serialize};

#[cfg(level_6)]
use plimsoll as inner;
#[cfg(not(level_6))]
use plimsoll_core as inner;

use inner::codec::{decode_plain, encode_plain, encode_value};
use inner::groups::{GroupMap, Route};
use inner::thunk::{Guarded, Portion, View};
use inner::transaction::{Abort, Footprint, Outcome, ThunkId, Transaction, Versioned};

const RECORDS: u64 = 4_000;
const GROUPS: u8 = 3;
const NOW_MS: u64 = 1_750_000_000_000;

/// SplitMix64, which no library's release can change.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn group(&mut self) -> u8 {
        1 + self.below(GROUPS.into()) as u8
    }

    fn key(&mut self) -> String {
        format!("row/{}", self.below(8))
    }

    fn keys(&mut self) -> Vec<String> {
        (0..self.below(3)).map(|_| self.key()).collect()
    }
}

/// Its outcome, writes and cost differ between the rules of the levels.
#[derive(Serialize, Deserialize)]
struct Probe<const VERSION: u32> {
    reads: Vec<String>,
    writes: Vec<String>,
    scans: bool,
    /// A key that it writes without declaring it.
    strays_to: Option<String>,
    refuses: bool,
}

fn rows() -> KeyRange {
    KeyRange::prefix("row/".into())
}

impl<const VERSION: u32> Thunk for Probe<VERSION> {
    const NAME: &'static str = "probe";
    const VERSION: u32 = VERSION;
    type Output = (u128, Vec<Option<Value>>);

    fn footprint(&self) -> Footprint {
        let keys = |names: &[String]| Vec::from_iter(names.iter().map(|name| Key::new(name.as_bytes())));
        let footprint = Footprint::new().read_all(keys(&self.reads)).write_all(keys(&self.writes));
        if self.scans { footprint.scan(rows()) } else { footprint }
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Self::Output, Abort> {
        let mut seen = Vec::new();
        for key in &self.reads {
            seen.push(tx.get(&Key::new(key.as_bytes()))?);
        }
        for key in self.writes.iter().chain(&self.strays_to) {
            tx.put_as(&Key::new(key.as_bytes()), &-f64::NAN)?;
        }
        if self.scans {
            seen.extend(tx.scan(&rows(), 1, Direction::Forward)?.into_iter().map(|(_, value)| Some(value)));
        }
        if self.refuses {
            return Err(Abort::Refused("no".into()));
        }
        Ok((tx.id().as_u128(), seen))
    }
}

struct State(BTreeMap<Key, Versioned>);

impl View for State {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.0.get(key).cloned()
    }

    fn scan(&self, range: &KeyRange, portion: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        let within = self.0.iter().filter(|(key, _)| range.contains(key));
        Vec::from_iter(within.take(portion.entries).map(|(key, row)| (key.clone(), row.clone())))
    }
}

fn at(millis: u64) -> Timestamp {
    let (hlc, node) = (Hlc::from_unix_millis(millis), NodeId::new(1));
    Timestamp { hlc, node }
}

macro_rules! bytes {
    ($value:expr) => {{
        let mut bytes = Vec::new();
        encode_plain(&$value, &mut bytes);
        bytes
    }};
}

/// What stages have seen of up to two keys, before or after those were last written.
fn guards(random: &mut Random, footprint: &mut Footprint) -> Vec<u8> {
    let keys = Footprint::new().read_all(random.keys().iter().map(|key| Key::new(key.as_bytes())));
    *footprint = footprint.clone().read_all(keys.reads.clone());
    let seen = Vec::from_iter(keys.reads.into_iter().map(|key| (key, !random.one_in(4))));
    let snapshot = at(NOW_MS - if random.one_in(5) { 2_000 } else { 10 }).hlc;
    bytes!((snapshot, seen, Vec::<u8>::new()))
}

/// The part of a general wrapper after the arguments.
fn terms(random: &mut Random, footprint: &mut Footprint) -> Vec<u8> {
    let run = bytes!((at(NOW_MS - 5).hlc, random.next() as u128));
    let found = Footprint::new().write(Key::new(random.key()));
    let mut terms = match random.below(9) {
        0 | 1 => vec![0],
        2 => vec![1],
        3 => bytes!((2_u32, vec![KeyRange::prefix(Key::new(random.key()))])),
        4 => bytes!((3_u32, found)),
        5 => [vec![4], run].concat(),
        6 => bytes!((5_u32, u32::from(random.group()), Some(vec![rows()]), None::<u8>)),
        7 => [bytes!((6_u32, found)), run].concat(),
        _ => [vec![7], run, bytes!(at(NOW_MS + 5).hlc)].concat(),
    };
    if random.one_in(2) {
        let reason = random.one_in(2).then(|| Value::new("why"));
        let expiry = random.one_in(4).then(|| (at(NOW_MS - 1 + random.below(3)).hlc, Key::new(random.key())));
        terms.extend([vec![1], guards(random, footprint), bytes!((reason, expiry))].concat());
    } else {
        terms.push(0);
    }
    let holder = random.one_in(3).then(|| random.next() as u128);
    let retry = random.one_in(3).then(|| (random.next() as u128, 2_u32, at(NOW_MS - 7)));
    [terms, bytes!((holder, retry))].concat()
}

/// The thunk, the arguments and the footprint of a record, without marks.
fn call(random: &mut Random) -> (ThunkId, Vec<u8>, Footprint) {
    let thunk = |name: &str, version| ThunkId {
        name: name.into(),
        version,
    };
    let probe = Probe::<1> {
        reads: random.keys(),
        writes: random.keys(),
        scans: random.one_in(3),
        strays_to: random.one_in(6).then(|| ["row/0", "~plimsoll.jobs/0"][random.below(2) as usize].into()),
        refuses: random.one_in(6),
    };
    let (arguments, mut footprint) = (encode_value(&probe).unwrap(), probe.footprint().in_order());
    let stamp = [0x00, 0x04, 0x0c, 0x1c][random.below(4) as usize];
    let wrapper = thunk("plimsoll.wrapped", 1);
    match random.below(20) {
        0 | 1 => (thunk("probe", 1), arguments.as_bytes().to_vec(), footprint),
        2 => {
            let put = Put {
                entries: vec![(Key::new(random.key()), "value".into())],
            };
            let arguments = encode_value(&put).unwrap().as_bytes().to_vec();
            (ThunkId::of::<Put>(), arguments, put.footprint())
        }
        3 | 4 => {
            let guards = decode_plain(&guards(random, &mut footprint)).unwrap();
            let guarded = Guarded::new(&thunk("probe", 1), arguments, guards, None);
            let arguments = encode_value(&guarded).unwrap().as_bytes().to_vec();
            (ThunkId::of::<Guarded>(), arguments, footprint)
        }
        5 => {
            // The build, the number of the switch, and no thunks.
            let active = bytes!(([7_u8; 6], 1 + random.below(2) as u32, Vec::<u8>::new()));
            let footprint = Footprint::new().write(Key::new(b"\xff\xfflevel.build"));
            (thunk("plimsoll.switch", 1 + random.below(3) as u32), active, footprint)
        }
        6 => {
            let outer = if random.one_in(2) { wrapper } else { ThunkId::of::<Guarded>() };
            (outer, bytes!(random.next()), footprint)
        }
        7..=12 => {
            let kind = 1 + random.below(2) as u8;
            let footprint = if kind == 2 { Footprint::new().scan(KeyRange::from(Key::default())) } else { footprint };
            (wrapper, [&[kind | stamp, 1, 5][..], b"probe", arguments.as_bytes()].concat(), footprint)
        }
        _ => {
            let inner = thunk("probe", [1, 300][random.below(2) as usize]);
            let head = bytes!((stamp as u8, inner, arguments));
            (wrapper, [head, terms(random, &mut footprint)].concat(), footprint)
        }
    }
}

/// Adds the marks of groups, and then that of the build.
fn marked(random: &mut Random, mut footprint: Footprint) -> Footprint {
    let mark = |tag: u8, group: u8, rest: &[u8]| Key::new([b"\xff\xff@", &[tag, group][..], rest].concat());
    let mut marks = Vec::new();
    marks.extend(random.one_in(2).then(|| mark(b'h', random.group(), &[])));
    marks.extend(random.one_in(6).then(|| mark(b'e', 1, &[])));
    marks.extend(random.one_in(4).then(|| mark(b'r', random.group(), &[])));
    // The key of a feed.
    marks.extend(random.one_in(8).then(|| mark(b'M', random.group(), b"feed")));
    marks.extend(random.one_in(8).then(|| Key::new(b"\xff\xffrestored")));
    if random.one_in(6) {
        marks.push(mark(b'o', random.group(), &[]));
    } else if random.one_in(2) {
        let runner = random.group();
        marks.push(mark(b'x', runner, &[]));
        marks.extend(random.one_in(3).then(|| mark(b'y', runner, &[])));
        for _ in 0..random.below(3) {
            let mode = 1 + random.below(3) as u8;
            let partition = [&[mode, b'p'][..], &random.next().to_be_bytes()].concat();
            let claim = if random.one_in(2) { partition } else { [&[mode, b't'][..], b"row/"].concat() };
            marks.push(mark(b'k', random.group(), &claim));
        }
    }
    if let Some(home) = marks.first().filter(|first| first.as_bytes()[3] == b'h' && random.one_in(3)) {
        marks.push(mark(b'm', home.as_bytes()[4], &[0, 0, 0, 2]));
    }
    if random.one_in(3) {
        marks.clear();
    }
    footprint = footprint.read_all(marks);
    if !random.one_in(3) {
        let build = if random.one_in(5) { 0 } else { random.next() }.to_be_bytes();
        let trust = [vec![], vec![], vec![0, random.group()], vec![1, 0, 0, 0, 2]][random.below(4) as usize].clone();
        let content = (random.next() as u32).to_be_bytes();
        footprint.reads.push(Key::new([&[0xff; 3], &build[2..], &content, &trust].concat()));
    }
    footprint
}

/// The submitted thunk, the build, the nodes that are trusted, and the hash of the arguments.
#[cfg(level_6)]
fn header(transaction: &Transaction) -> String {
    let trusted = [1, 2].map(|node| plimsoll_core::internal::builds::trusts(transaction, NodeId::new(node)));
    let content = inner::executor::content_of(&transaction.thunk, &transaction.arguments);
    let build = plimsoll_core::internal::builds::Build::of(transaction);
    format!("{} {build:?} {trusted:?} {:08x}", transaction.submitted_thunk(), content.bits())
}

#[cfg(not(level_6))]
fn header(transaction: &Transaction) -> String {
    use inner::record::Encoding;

    // A node relays the record in its encoding, and would issue an equal one in the other.
    for encoding in [Encoding::Legacy, Encoding::Tagged] {
        let mut written = transaction.clone();
        written.header.encoding = encoding;
        assert_eq!(decode_plain::<Transaction>(&bytes!(written)).as_ref(), Ok(&written));
    }
    let (call, header) = (&transaction.call, &transaction.header);
    let trusted = [1, 2].map(|node| header.trust.includes(NodeId::new(node)));
    format!("{} {:?} {trusted:?} {:08x}", call.thunk, header.build, call.content().bits())
}

fn main() {
    let mut registry = Registry::with_builtins();
    registry.register::<Probe<1>>().unwrap().register::<Probe<300>>().unwrap();
    let map = GroupMap::new(GROUPS.into(), []).unwrap();
    let row = |number| {
        let (timestamp, value) = (at(NOW_MS - 1_000), Value::new([number]));
        (Key::new(format!("row/{number}")), Versioned { timestamp, value })
    };
    let state = State((0..6).map(row).collect());
    for seed in 0..RECORDS {
        let random = &mut Random(seed);
        let (thunk, arguments, footprint) = call(random);
        let id = u128::from(NOW_MS) << 80 | u128::from(random.next());
        let logged = bytes!((id, thunk, arguments, marked(random, footprint)));

        let transaction: Transaction = decode_plain(&logged).unwrap();
        let route = Route::of(&transaction, &map);
        let [participants, evaluators] =
            [route.participants, route.evaluators].map(|groups| Vec::from_iter(groups.iter().map(GroupId::number)));
        let mut effects = registry.evaluate(&transaction, at(NOW_MS), &state).unwrap();
        // Admission refuses such a record, so no log has this text, which names private types.
        if let Outcome::Aborted(Abort::Malformed(text)) = &mut effects.outcome {
            text.clear();
        }
        let result = bytes!((&effects.outcome, &effects.writes));
        println!(
            "{seed}: {} {participants:?} {evaluators:?} {} {} {}",
            header(&transaction),
            route.home,
            effects.cost,
            result.escape_ascii()
        );
    }
}
