//! A client with live queries. Each result must be that of its snapshot, and stay right for as long
//! as the feed vouches for it. A run ends only when all are current.
//!
//! It writes keys of its own, and seldom: on those of the workload, the next write would hide a
//! missed one. A kit must know every transaction, so there the workload writes these keys.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use plimsoll::key::{Direction, Key, KeyRange, Value};
use plimsoll::thunk::{Delete, Evaluation, Put, QueryFn};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Abort;
use plimsoll_core::codec::call::decode_output;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::query::{Queried, query_arguments, query_call, query_id};
use plimsoll_engine::client::interest::{Interest, Sieve};
use plimsoll_engine::client::live::{Due, Subscriptions};
use plimsoll_engine::engine::{Answer, Call, Callee};
use plimsoll_engine::executor::SnapshotError;
use plimsoll_workload::random::Stream;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::host::Host;
use super::outcome::Rule;
use super::site::{PATIENCE_US, Site};
use super::{Phase, World};
use crate::port::Clients;

const QUERIES: usize = 6;
const KEYS: u64 = 12;

type Entries = Vec<(Key, Value)>;

/// The snapshot of each result and the build that computed it, shared with the owner of a world.
pub(crate) type QueryRuns = Rc<RefCell<Vec<(Hlc, Option<Build>)>>>;

/// Reads a key, and the first entries on one side of it. The key's value says how many.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Neighbours {
    key: Key,
    is_below: bool,
}

impl Neighbours {
    fn limit(own: Option<&Value>) -> usize {
        own.map_or(2, |value| value.as_bytes().len() % 4)
    }

    fn range(&self) -> KeyRange {
        if self.is_below {
            KeyRange::new("live/".into(), self.key.clone())
        } else {
            KeyRange::new(self.key.next(), "live0".into())
        }
    }

    fn expected(&self, all: &BTreeMap<Key, Value>) -> Entries {
        let range = self.range();
        let mut found = Vec::from_iter(all.clone().into_iter().filter(|(key, _)| range.contains(key)));
        if self.is_below {
            found.reverse();
        }
        found.truncate(Self::limit(all.get(&self.key)));
        found
    }
}

impl QueryFn for Neighbours {
    const NAME: &'static str = "sim.neighbours";
    type Output = Entries;

    fn run(&self, db: &mut Evaluation<'_>) -> Result<Entries, Abort> {
        let limit = Self::limit(db.get(&self.key)?.as_ref());
        db.scan(
            &self.range(),
            limit,
            if self.is_below {
                Direction::Backward
            } else {
                Direction::Forward
            },
        )
    }
}

enum Asked {
    Run(u64),
    Poll(Sieve, bool),
}

struct Subscription {
    query: Neighbours,
    result: Option<(Hlc, Entries)>,
    /// Up to where that result is known to hold.
    holds_until: Hlc,
}

pub(super) struct Subscriber {
    random: Stream,
    subscriptions: Subscriptions,
    queries: BTreeMap<u64, Subscription>,
    /// The last number of a query or a call.
    last: u64,
    /// The open calls with their deadlines.
    calls: BTreeMap<u64, (Asked, u64)>,
    /// The machine that serves the feed, and what it knows of the keys.
    feed: (usize, Interest),
    is_writer: bool,
    runs: QueryRuns,
}

impl Site<'_> {
    fn compare(&mut self, query: &Neighbours, (from, found): &(Hlc, Entries), (at, all): (Hlc, &BTreeMap<Key, Value>)) {
        *self
            .outside
            .faults
            .entry(if *from == at { "live-result" } else { "live-vouched" })
            .or_default() += 1;
        let expected = query.expected(all);
        if *found != expected {
            self.hosts[0].breach(
                Rule::Conduct,
                format!("the live query {query:?} has {found:?} of {from}, but {expected:?} is right at {at}"),
            );
        }
    }
}

impl Subscriber {
    pub(super) fn new(random: Stream) -> Self {
        Self {
            random,
            subscriptions: Subscriptions::default(),
            queries: BTreeMap::new(),
            last: 0,
            calls: BTreeMap::new(),
            feed: Default::default(),
            is_writer: true,
            runs: QueryRuns::default(),
        }
    }

    pub(super) fn is_current_at(&self, bound: Hlc) -> bool {
        self.queries.values().all(|query| query.holds_until >= bound)
    }

    fn any_key(&mut self) -> Key {
        Key::new(format!("live/{:x}", self.random.below(KEYS)))
    }

    fn write(&mut self, site: &mut Site<'_>) {
        let (machine, key, mut id) = (site.any_member(&mut self.random), self.any_key(), [0; 10]);
        self.random.fill(&mut id);
        let (host, value) = (
            &mut site.hosts[machine],
            Value::new(&id[..self.random.below(8) as usize]),
        );
        match self.random.chance(0.7) {
            true => host.submit(
                site.time_us,
                id,
                &Put {
                    entries: vec![(key, value)],
                },
                site.outside,
            ),
            false => host.submit(site.time_us, id, &Delete { keys: vec![key] }, site.outside),
        };
    }

    fn replace_a_query(&mut self) {
        if self.queries.len() == QUERIES
            && let Some((id, _)) = self.queries.pop_first()
        {
            self.subscriptions.remove(id);
        }
        let key = self.any_key();
        let query = Neighbours {
            key,
            is_below: self.random.chance(0.5),
        };
        self.last += 1;
        self.queries.insert(
            self.last,
            Subscription {
                query,
                result: None,
                holds_until: Hlc::ZERO,
            },
        );
    }

    fn send(&mut self, site: &mut Site<'_>, machine: usize, call: Call, asked: Asked) {
        self.last += 1;
        let host = &mut site.hosts[machine];
        host.call_as(
            site.time_us,
            Caller::Subscriber {
                call: self.last,
                waits: matches!(asked, Asked::Poll(_, true)),
            },
            call,
            site.outside,
        );
        self.calls.insert(
            self.last,
            (asked, site.time_us + if host.is_running() { PATIENCE_US } else { 0 }),
        );
    }

    fn ask(&mut self, site: &mut Site<'_>) {
        for id in Vec::from_iter(self.queries.keys().copied()) {
            let is_running = self
                .calls
                .values()
                .any(|(asked, _)| matches!(asked, Asked::Run(of) if *of == id));
            if let (Due::Now(mode), false, true) = (
                self.subscriptions.due(id, site.now()),
                is_running,
                self.random.chance(0.7),
            ) {
                let arguments = query_arguments(&self.queries[&id].query).expect("a key has an encoding");
                let (machine, transaction) = (
                    site.any_member(&mut self.random),
                    query_call(query_id(Neighbours::NAME), arguments),
                );
                let call = Call::DryRun {
                    callee: Callee::Query,
                    mode,
                    transaction,
                    client: None,
                };
                self.send(site, machine, call, Asked::Run(id));
            }
        }
        if self.subscriptions.has_news() {
            self.calls
                .retain(|_, (asked, _)| !matches!(asked, Asked::Poll(_, true)));
        }
        if !self.calls.values().any(|(asked, _)| matches!(asked, Asked::Poll(..)))
            && let Some(poll) = self.subscriptions.poll(site.now())
        {
            let waits = poll.waits;
            let (query, sieve) = self.feed.1.take(poll).expect("a new replica is told all keys");
            self.send(site, self.feed.0, Call::Changes(query), Asked::Poll(sieve, waits));
        }
    }

    fn on_answer(&mut self, site: &mut Site<'_>, asked: Asked, answer: Option<Answer>) {
        match (asked, answer) {
            (Asked::Run(id), Some(Answer::Tried(Ok((_, Some(run))), _))) => {
                self.on_run(site, id, run.into_query().expect("it is a query"))
            }
            (Asked::Run(_), _) => {}
            (Asked::Poll(sieve, _), Some(Answer::Changes(Ok(mut found), _))) => {
                sieve.sift(&mut found);
                let upto = found.upto.timestamp;
                self.subscriptions.on_changes(found, None, site.now());
                if upto == Timestamp::last_at(upto.hlc) && !self.subscriptions.has_news() {
                    self.check_vouched(site, upto.hlc);
                }
                if self.subscriptions.stalled_for(site.now()).as_micros() > PATIENCE_US.into() {
                    self.fail_over(site);
                }
            }
            (Asked::Poll(..), answer) => {
                if matches!(answer, Some(Answer::Changes(Err(SnapshotError::Collected { .. }), _))) {
                    self.subscriptions.on_lost();
                }
                self.fail_over(site);
            }
        }
    }

    fn fail_over(&mut self, site: &Site<'_>) {
        self.subscriptions.on_failure(site.now());
        self.feed = (site.any_member(&mut self.random), Interest::default());
    }

    fn on_run(&mut self, site: &mut Site<'_>, id: u64, Queried { result, basis }: Queried) {
        self.runs.borrow_mut().push((basis.at, basis.build));
        let Some(own) = self
            .queries
            .get_mut(&id)
            .filter(|_| self.subscriptions.on_run(id, &basis, site.now()))
        else {
            return;
        };
        assert!(
            own.result.as_ref().is_none_or(|(before, _)| *before <= basis.at),
            "a live query has gone back in time"
        );
        let found: Entries = decode_output(&result.expect("the query never aborts")).expect("it returns entries");

        let result = own.result.insert((basis.at, found));
        own.holds_until = basis.at;
        if let Some(all) = site.snapshot(basis.at) {
            site.compare(&own.query, result, (basis.at, &all));
        }
    }

    fn check_vouched(&mut self, site: &mut Site<'_>, upto: Hlc) {
        let mut all = None;
        for (id, own) in self.queries.iter_mut().filter(|(_, own)| own.holds_until < upto) {
            if let (Due::At(_), Some(result)) = (self.subscriptions.due(*id, site.now()), &own.result) {
                own.holds_until = upto;
                if let Some(all) = all.get_or_insert_with(|| site.snapshot(upto)) {
                    site.compare(&own.query, result, (upto, all));
                }
            }
        }
    }
}

impl<C: Clients> World<C> {
    pub(crate) fn add_subscriber(&mut self, random: Stream) {
        self.subscriber = Some(Subscriber::new(random));
    }

    /// Adds a subscriber that leaves the writes to the clients. Returns a list that the run fills.
    pub(crate) fn add_reading_subscriber(&mut self, random: Stream) -> QueryRuns {
        let subscriber = self.subscriber.insert(Subscriber::new(random));
        subscriber.is_writer = false;
        Rc::clone(&subscriber.runs)
    }

    /// The subscriber takes its answers, some of them late, and asks again.
    pub(super) fn step_subscriber(&mut self, time_us: u64) {
        let members = Vec::from_iter(self.subscriber.iter().flat_map(|_| self.members()).map(Host::place));
        let Some(own) = self.subscriber.as_mut().filter(|_| !members.is_empty()) else {
            return;
        };
        let mut site = Site {
            hosts: &mut self.hosts,
            outside: &mut self.outside,
            members,
            time_us,
        };
        for (call, answer) in Vec::from_iter(site.outside.for_subscriber.extract_if(.., |_| own.random.chance(0.6))) {
            if let Some((asked, _)) = own.calls.remove(&call) {
                own.on_answer(&mut site, asked, Some(answer));
            }
        }
        for (_, (asked, _)) in Vec::from_iter(own.calls.extract_if(.., |_, (_, end_us)| *end_us < time_us)) {
            own.on_answer(&mut site, asked, None);
        }
        while self.phase == Phase::Load && (own.queries.len() < QUERIES || own.random.chance(0.15)) {
            own.replace_a_query();
        }
        if self.phase == Phase::Load && own.is_writer && own.random.chance(0.4) {
            own.write(&mut site);
        }
        own.ask(&mut site);
        self.look_for_the_end();
    }
}
