//! The consumer of a feed, which keeps a copy of one table. It crashes at any step, loses its
//! acknowledgements, and is away for a while. Now and then it is an older program that drops a field
//! of each row, or its sink goes back to an earlier state. A run ends only when the copy equals the
//! table.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use plimsoll::key::{Key, Value};
use plimsoll::thunk::{Delete, Put};
use plimsoll::time::Hlc;
use plimsoll_core::codec::value::annex::{is_expired_row, plain_at};
use plimsoll_core::feed::{Advance, FeedName, GroupAdvance, GroupAdvanced};
use plimsoll_core::table::{FeedMark, range_of};
use plimsoll_engine::client::consumer::{Consumer, RawBatch, Step};
use plimsoll_engine::client::output;
use plimsoll_engine::engine::{Answer, Call, Page};
use plimsoll_protocol::{Refusal, Reply};
use plimsoll_workload::random::Stream;

use super::caller::Caller;
use super::host::Host;
use super::outcome::Rule;
use super::site::{PATIENCE_US, Site};
use super::{Phase, World};
use crate::port::Clients;

/// The table that the consumer writes itself where the workload has none. It has many keys, since
/// the next write of a key would hide a missed one.
pub(crate) const OWN_TABLE: &str = "fed";
const KEYS: u64 = 64;

/// The outlines of the consumer's two types.
const OLDER_TYPE: u64 = 1;
const PRESENT_TYPE: u64 = 2;

/// What survives the consumer's crashes, and the database too.
#[derive(Clone, Default)]
pub(crate) struct Sink {
    rows: BTreeMap<Key, Value>,
    mark: Option<FeedMark>,
    /// Whether the database of the afterlife has taken the feed over, so that the mark is valid.
    is_carried_over: bool,
}

pub(super) struct FeedCopy {
    random: Stream,
    consumer: Consumer,
    sink: Rc<RefCell<Sink>>,
    /// An earlier state of the sink.
    backup: Option<Sink>,
    /// Whether the sink's mark is outdated or of another database, so that it may start over.
    is_outdated: bool,
    /// The number of the last call, and when the consumer looks again unless that is answered.
    call: u64,
    due_us: u64,
    /// Whether the last transaction was for the first group alone.
    is_by_group: bool,
    /// The last snapshot at which the copy was equal.
    equal_at: Hlc,
    /// Whether the cluster's level has no feeds.
    is_refused: bool,
}

impl FeedCopy {
    pub(super) fn is_current_at(&self, bound: Hlc) -> bool {
        self.is_refused || self.equal_at >= bound
    }

    /// The sink as it is now, for a database that takes the feed over at this moment.
    pub(super) fn carried_over(&self) -> Sink {
        Sink {
            is_carried_over: !self.is_outdated,
            ..self.sink.borrow().clone()
        }
    }

    fn crash(&mut self, time_us: u64) {
        self.consumer = Consumer::new(self.consumer.name().clone(), self.sink.borrow().mark.clone());
        self.consumer.reader = Some(PRESENT_TYPE);
        self.consumer.rows_max = 1 << self.random.below(8);
        self.call += 1;
        self.due_us = time_us + self.random.below(800_000);
    }

    /// A crash during the load, after which the sink or the program may be an earlier one.
    fn upset(&mut self, time_us: u64) {
        if self.random.chance(0.3) {
            match self.backup.take() {
                Some(earlier) => (*self.sink.borrow_mut(), self.is_outdated) = (earlier, true),
                None => self.backup = Some(self.sink.borrow().clone()).filter(|sink| sink.mark.is_some()),
            }
        }
        self.crash(time_us);
        if self.random.chance(0.3) {
            self.consumer.reader = Some(OLDER_TYPE);
        }
    }

    fn write(&mut self, site: &mut Site<'_>) {
        let (machine, id) = (site.any_member(&mut self.random), self.any_id());
        let (host, key) = (
            &mut site.hosts[machine],
            Key::new(format!("{OWN_TABLE}\0{}", self.random.below(KEYS))),
        );
        match self.random.chance(0.7) {
            true => host.submit(
                site.time_us,
                id,
                &Put {
                    entries: vec![(key, Value::new(id))],
                },
                site.outside,
            ),
            false => host.submit(site.time_us, id, &Delete { keys: vec![key] }, site.outside),
        };
    }

    fn any_id(&mut self) -> [u8; 10] {
        let mut id = [0; 10];
        self.random.fill(&mut id);
        id
    }

    fn send(&mut self, site: &mut Site<'_>, call: impl FnOnce(&Host) -> Option<Call>) {
        let host = &mut site.hosts[site.any_member(&mut self.random)];
        self.call += 1;
        if let Some(call) = call(host).filter(|_| host.is_running()) {
            host.call_as(site.time_us, Caller::Consumer(self.call), call, site.outside);
            self.due_us = site.time_us + PATIENCE_US;
        }
    }

    fn take(&mut self, site: &mut Site<'_>, step: Step) {
        let time_us = site.time_us;
        tracing::debug!(?step, "the consumer of a feed goes on");
        match step {
            Step::Read(mode, query) => self.send(site, |_| Some(Call::Read { mode, query })),
            Step::Submit(advance) => {
                // An earlier release submits one transaction for all groups.
                let (id, first) = (self.any_id(), advance.by_group().filter(|_| self.random.chance(0.9)));
                self.is_by_group = first.is_some();
                self.send(site, |host| match first {
                    Some(first) => host.submission(time_us, id, &first),
                    None => host.submission(time_us, id, &advance),
                });
            }
            Step::CatchUp(further) => self.pass_on(site, &further),
            Step::Deliver(batch) => {
                let advance = self.apply(site, batch);
                if self.random.chance(0.8) {
                    self.take(site, Step::Submit(advance));
                }
            }
            Step::Idle => {}
            Step::Wait(pause) if self.is_outdated => self.due_us = time_us + pause.as_micros() as u64,
            // An acknowledgement from before the sink went back may have come late.
            Step::Superseded if self.is_outdated => self.crash(time_us),
            Step::Wait(_) | Step::Superseded => {
                site.hosts[0].breach(
                    Rule::Conduct,
                    "the only consumer of a feed has met another one".to_owned(),
                );
            }
        }
    }

    /// Some of these get lost, as if the consumer had crashed.
    fn pass_on(&mut self, site: &mut Site<'_>, further: &[GroupAdvance]) {
        for one in further {
            let (machine, id) = (site.any_member(&mut self.random), self.any_id());
            if self.random.chance(0.8) {
                site.hosts[machine].submit(site.time_us, id, one, site.outside);
            }
        }
    }

    fn apply(&mut self, site: &mut Site<'_>, mut batch: RawBatch) -> Advance {
        *site.outside.faults.entry("feed-batch").or_default() += 1;
        let mut sink = self.sink.borrow_mut();
        if batch.starts_over() && self.is_outdated {
            *site.outside.faults.entry("feed-started-over").or_default() += 1;
            sink.rows.clear();
        } else if batch.mark.position() != sink.mark.as_ref().map_or(0, FeedMark::position) + 1 {
            let text = format!("a feed has delivered {:?} after {:?}", batch.mark, sink.mark);
            site.hosts[0].breach(Rule::Conduct, text);
        }
        let is_older = self.consumer.reader == Some(OLDER_TYPE);
        if is_older && batch.rows.iter().any(|(_, row)| row.is_some()) {
            batch.note_partial_reader(OLDER_TYPE);
        }
        for (key, value) in batch.rows {
            match value {
                Some(_) if is_older => sink.rows.insert(key, Value::default()),
                Some(value) => sink.rows.insert(key, value),
                None => sink.rows.remove(&key),
            };
        }
        self.consumer.on_applied(sink.mark.insert(batch.mark).clone())
    }

    fn on_answer(&mut self, site: &mut Site<'_>, answer: Answer) {
        self.due_us = site.time_us;
        let step = match answer {
            Answer::Rows(Ok(Page { at, found, end }), _) => {
                let step = self.consumer.on_page((at, found, end), at);
                if matches!(step, Step::Idle) && self.is_equal_at(site, at) {
                    self.equal_at = self.equal_at.max(at);
                }
                step
            }
            Answer::Settled(settlement, _) if self.is_by_group => {
                let Ok(Ok(GroupAdvanced { advanced, further })) = output::<GroupAdvance>(&settlement.outcome) else {
                    return;
                };
                self.is_refused = false;
                self.pass_on(site, &further);
                self.consumer.on_acknowledged(settlement.effective);
                self.consumer.on_advanced(advanced)
            }
            Answer::Settled(settlement, _) => {
                let Ok(Ok(advanced)) = output::<Advance>(&settlement.outcome) else {
                    return;
                };
                self.is_refused = false;
                self.consumer.on_acknowledged(settlement.effective);
                self.consumer.on_advanced(advanced)
            }
            Answer::Reply(Reply::Refused(Refusal::Lacking { .. })) => {
                self.is_refused = self.sink.borrow().mark.is_none();
                return;
            }
            _ => return,
        };
        self.take(site, step);
    }

    /// An index build changes only the annex of a row, which the feed does not report.
    fn is_equal_at(&self, site: &Site<'_>, at: Hlc) -> bool {
        let table = range_of(&self.consumer.name().table);
        let plain = |(key, value): (&Key, &Value)| (key.clone(), plain_at(key, value).to_vec());
        site.snapshot(at).is_some_and(|all| {
            // The feed reports an expired row once it is collected, which only a group's fronts do.
            let counts = |(key, _): &(&Key, &Value)| {
                table.contains(key) && !all.get(*key).is_some_and(|row| is_expired_row(key, row, at))
            };
            let sink = self.sink.borrow();
            let [stored, copied] =
                [&all, &sink.rows].map(|rows| BTreeSet::from_iter(rows.iter().filter(counts).map(plain)));
            let difference = stored.symmetric_difference(&copied).next();
            difference
                .inspect(|row| tracing::debug!(?row, is_stored = stored.contains(row), "the copy differs"))
                .is_none()
        })
    }
}

impl<C: Clients> World<C> {
    /// A sink that has a mark has got it from another database.
    pub(crate) fn add_consumer(&mut self, table: &str, sink: Rc<RefCell<Sink>>, random: Stream) {
        let is_outdated = sink.borrow().mark.is_some() && !sink.borrow().is_carried_over;
        let name = FeedName {
            table: table.to_owned(),
            feed: "copy".to_owned(),
        };
        let copy = self.feed_copy.insert(FeedCopy {
            random,
            consumer: Consumer::new(name, None),
            sink,
            backup: None,
            is_outdated,
            call: 0,
            due_us: 0,
            is_by_group: false,
            equal_at: Hlc::ZERO,
            is_refused: false,
        });
        // The first copy should find rows.
        copy.crash(1_000_000);
    }

    pub(super) fn step_consumer(&mut self, time_us: u64) {
        // Only fronts serve clients.
        let layout = self.outside.topology.layout();
        let is_front =
            |host: &&Host| layout.is_none_or(|all| all.seating().is_some() || all.fronts().contains(&host.id()));
        let members = self.feed_copy.iter().flat_map(|_| self.members());
        let members = Vec::from_iter(members.filter(is_front).map(Host::place));
        let Some(own) = self.feed_copy.as_mut().filter(|_| !members.is_empty()) else {
            return;
        };
        let site = &mut Site {
            hosts: &mut self.hosts,
            outside: &mut self.outside,
            members,
            time_us,
        };
        if self.phase == Phase::Load {
            if own.random.chance(0.04) {
                own.upset(time_us);
            }
            if own.consumer.name().table == OWN_TABLE {
                own.write(site);
            }
        } else if own.consumer.rows_max < plimsoll::limits::FEED_BATCH_ROWS_MAX {
            // With small batches the end of the run would take long.
            own.crash(0);
            own.consumer.rows_max = plimsoll::limits::FEED_BATCH_ROWS_MAX;
        }
        for (call, answer) in std::mem::take(&mut site.outside.for_consumer) {
            if call == own.call {
                own.on_answer(site, answer);
            }
        }
        if own.due_us <= time_us {
            let step = own.consumer.look();
            own.take(site, step);
        }
        self.look_for_the_end();
    }
}
