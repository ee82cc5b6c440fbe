//! The reads of the clients' handles. They run the library's machines for quorum reads and paging
//! in virtual time.
//!
//! Each page is a request of its own, which takes the same way as any other request of its client.
//! A request for a testimony and its answer travel between the regions of the client and the node.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::query::{Query, ReadMode};
use plimsoll_core::query::PageEnd;
use plimsoll_core::thunk::query::first_expiry;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_engine::client::paging::{PageRequest, Paged, PartialRead};
use plimsoll_engine::client::quorum_read::{
    Candidate, Dated, QuorumRead, Step, Verdict, Witnesses, local_mode, testimony_timeout,
};
use plimsoll_protocol::node::witness::{Present, Testimony};
use plimsoll_workload::random::{Seed, Stream};

use super::World;
use super::event::Event;
use crate::cost::us;
use crate::port::{Answer, ClientRequest, ClientResponse, Clients, RequestBody, ResponseBody};
use crate::queue::Slab;
use crate::scenario::{ClientKind, Layout, Scenario};

/// Clients count their calls from 1, so numbers from here on are free for the requests of pages.
const PAGE_REQUESTS_FROM: u64 = 1 << 48;

/// No simulated result fills a page. So in a run with faults, this share of the answers ends early,
/// as those of a node with little memory do.
const SHORT_PAGE_CHANCE: f64 = 0.25;

/// Such a page is up to so late, which lets transactions commit between two pages.
const SHORT_PAGE_DELAY_US_MAX: u64 = 200_000;

/// The reads of all clients.
pub(super) struct Reads {
    /// Without the machines each read is one request, and a strict one takes a promise.
    is_enabled: bool,
    /// What each handle knows of its witnesses.
    witnesses: BTreeMap<Handle, Witnesses>,
    /// By the numbers that clients gave their calls.
    open: BTreeMap<u64, Read>,
    /// The call behind each request for a page that is unanswered, even if nobody awaits it.
    requests: BTreeMap<u64, u64>,
    last_request: u64,
    events: Slab<ReadEvent>,
    deadline: Duration,
    client_delay_us: u64,
    is_embedded: bool,
    has_faults: bool,
    random: Stream,
}

/// The clients of one region that use one node share a handle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Handle {
    node: usize,
    region: usize,
}

/// A client's read.
struct Read {
    client: usize,
    call: u64,
    handle: Handle,
    began: Monotonic,
    query: Query,
    /// `None` for a read that is not strict, or takes a promise.
    attempt: Option<Attempt>,
    /// The number of the request whose page it awaits.
    awaited: Option<u64>,
    /// What a node has testified with the first page.
    testimony: Option<Testimony>,
    /// The pages before that one.
    partial: Option<PartialRead>,
}

/// An attempt at a quorum read.
enum Attempt {
    /// The replicas of the clients' own process have testified to this.
    Embedded(Present),
    Remote(Box<QuorumRead<ResponseBody>>),
}

/// What happens to the read of a call at a later moment.
enum ReadEvent {
    /// The request for a testimony reaches a node. The handle waits for it until `timeout_us`.
    Asked { call: u64, node: usize, timeout_us: u64 },
    /// The testimony reaches the handle, or the time for it is up.
    Heard {
        call: u64,
        node: usize,
        testimony: Option<Testimony>,
    },
    /// A short page reaches the handle.
    ShortPage {
        call: u64,
        request: u64,
        at: Hlc,
        found: Answer,
        end: PageEnd,
    },
    /// The deadline of an attempt has passed.
    Deadline { call: u64 },
}

impl Reads {
    pub(super) fn new(scenario: &Scenario, seed: Seed) -> Self {
        let machine = scenario.world.machine.as_ref();
        Self {
            is_enabled: scenario.features.quorum_reads || scenario.world.client == ClientKind::Library,
            witnesses: BTreeMap::new(),
            open: BTreeMap::new(),
            requests: BTreeMap::new(),
            last_request: PAGE_REQUESTS_FROM,
            events: Slab::default(),
            deadline: Duration::from_micros(us(scenario.workload.deadline_ms)),
            client_delay_us: us(scenario.world.network.client_delay_ms),
            is_embedded: machine.is_some_and(|machine| machine.layout == Layout::Embedded),
            has_faults: scenario.faults.planned() > 0,
            random: seed.stream("short pages"),
        }
    }

    /// Removes the read of a call, if it still awaits this request.
    fn take_awaiting(&mut self, call: u64, request: u64) -> Option<Read> {
        let is_awaited = self.open.get(&call)?.awaited == Some(request);
        is_awaited.then(|| self.open.remove(&call))?
    }

    /// Draws after how many keys and entries the answer to `query` ends; `None` if it is whole.
    fn draw_page_size(&mut self, query: &Query, found: &Answer) -> Option<usize> {
        let size = found.keys.len() + found.ranges.iter().map(Vec::len).sum::<usize>();
        // A node fills a scan of limit 0 with the rows of index entries, which no page resumes.
        let can_end_early = size > 1 && query.ranges.iter().all(|scan| scan.limit > 0);
        (self.has_faults && can_end_early && self.random.chance(SHORT_PAGE_CHANCE))
            .then(|| 1 + self.random.below(size as u64 - 1) as usize)
    }
}

impl<C: Clients> World<C> {
    /// A client makes a request with the handle of a node.
    pub(super) fn on_call(&mut self, now_us: u64, node: usize, request: ClientRequest) {
        let ClientRequest { client, call, body } = request;
        let (mode, query) = match body {
            RequestBody::Read { mode, query } if self.reads.is_enabled => (mode, query),
            body => return self.ask(now_us, node, ClientRequest { client, call, body }),
        };
        // A quorum read asks no node for a strict read, so the nodes alone could not plant this bug.
        let mode = self.outside.planted.map_or(mode, |planted| planted.read_mode(mode));
        let region = self.clients.region_of(client);
        let region = region.unwrap_or_else(|| self.outside.topology.region_of(node));
        let read = Read {
            client,
            call,
            handle: Handle { node, region },
            began: Monotonic(now_us),
            query,
            attempt: None,
            awaited: None,
            testimony: None,
            partial: None,
        };
        // An empty query only names a snapshot, and what will be read there is not known.
        if mode != ReadMode::Strict || read.query.parts() == 0 {
            self.read_from_start(now_us, read, mode);
        } else if self.reads.is_embedded {
            self.begin_embedded(now_us, read);
        } else {
            self.begin_remote(now_us, read);
        }
    }

    fn begin_embedded(&mut self, now_us: u64, mut read: Read) {
        let present = Present::of(self.hosts.iter().filter_map(|host| host.testimony(&self.outside)));
        let has_evaluated = |bound| self.hosts.iter().any(|host| host.evaluated() >= Some(bound));
        let mode = present.and_then(|present| local_mode(present, has_evaluated));
        read.attempt = mode.and(present).map(Attempt::Embedded);
        self.read_from_start(now_us, read, mode.unwrap_or(ReadMode::Strict));
    }

    fn begin_remote(&mut self, now_us: u64, read: Read) {
        let (handle, topology) = (read.handle, &self.outside.topology);
        let nodes = (handle.node..topology.node_count()).chain(0..handle.node);
        let candidate = |(rank, node)| Candidate {
            node: topology.id_of(node),
            round_trip: Some(Duration::from_micros(2 * self.way_us(handle, node))),
            rank: Some(rank),
        };
        let fronts = nodes.filter(|node| topology.is_front(*node));
        let candidates = fronts.enumerate().map(candidate).collect();
        let witnesses = self.reads.witnesses.entry(handle).or_default();
        let Some(attempt) = QuorumRead::begin(witnesses, std::iter::empty(), || candidates, Monotonic(now_us)) else {
            return self.read_from_start(now_us, read, ReadMode::Strict);
        };
        let deadline_us = now_us + self.reads.deadline.as_micros() as u64;
        self.plan_read_event(deadline_us, ReadEvent::Deadline { call: read.call });
        self.advance_attempt(now_us, read, Box::new(attempt));
    }

    /// Takes the steps of an attempt until it waits or has a verdict.
    fn advance_attempt(&mut self, now_us: u64, mut read: Read, mut attempt: Box<QuorumRead<ResponseBody>>) {
        let verdict = loop {
            match attempt.step(|_| false) {
                Step::Read(mode) => {
                    let query = read.query.clone();
                    self.outside.testified.insert(self.reads.last_request + 1, None);
                    self.request_page(now_us, &mut read, PageRequest { mode, query });
                }
                Step::Ask(witness) => {
                    let node = self.outside.topology.node_of(witness);
                    self.request_testimony(now_us, &read, node.expect("candidates are of the topology"));
                }
                Step::Wait => {
                    read.attempt = Some(Attempt::Remote(attempt));
                    self.reads.open.insert(read.call, read);
                    return;
                }
                Step::Done(verdict) => break verdict,
            }
        };
        if attempt.has_waited() {
            self.count_read("quorum-read-again");
        }
        attempt.end(self.reads.witnesses.entry(read.handle).or_default());
        if let Some(request) = read.awaited.take() {
            self.outside.testified.remove(&request);
            self.outside
                .library
                .iter_mut()
                .for_each(|library| library.abandon(request));
        }
        match verdict {
            Verdict::Admitted(rows, _) => self.admit(now_us, &read, rows),
            Verdict::FallBack => {
                self.count_read("quorum-read-fallback");
                self.read_from_start(now_us, read, ReadMode::Strict);
            }
            // The client notices its deadline by itself.
            Verdict::TimedOut(_) => {}
        }
    }

    fn request_testimony(&mut self, now_us: u64, read: &Read, node: usize) {
        let (call, way_us) = (read.call, self.way_us(read.handle, node));
        let timeout_us = now_us + testimony_timeout(Duration::from_micros(2 * way_us)).as_micros() as u64;
        self.plan_read_event(now_us + way_us, ReadEvent::Asked { call, node, timeout_us });
    }

    /// How long a message takes between a handle and a node.
    fn way_us(&self, handle: Handle, node: usize) -> u64 {
        let topology = &self.outside.topology;
        self.reads.client_delay_us + us(topology.distance_ms(handle.region, topology.region_of(node)) / 2.0)
    }

    fn read_from_start(&mut self, now_us: u64, mut read: Read, mode: ReadMode) {
        let query = read.query.clone();
        read.partial = None;
        self.request_page(now_us, &mut read, PageRequest { mode, query });
        self.reads.open.insert(read.call, read);
    }

    fn request_page(&mut self, now_us: u64, read: &mut Read, PageRequest { mode, query }: PageRequest) {
        self.reads.last_request += 1;
        let (client, call, body) = (read.client, self.reads.last_request, RequestBody::Read { mode, query });
        self.reads.requests.insert(call, read.call);
        read.awaited = Some(call);
        self.ask(now_us, read.handle.node, ClientRequest { client, call, body });
    }

    /// An answer has reached a handle, which passes it on unless it is that for a page.
    pub(super) fn on_answer(&mut self, now_us: u64, client: usize, response: ClientResponse) {
        let ClientResponse { call: request, body } = response;
        let Some(call) = self.reads.requests.remove(&request) else {
            return self.tell_client(now_us, client, ClientResponse { call: request, body });
        };
        let testimony = self.outside.testified.remove(&request);
        let Some(mut read) = self.reads.take_awaiting(call, request) else {
            return;
        };
        read.testimony = testimony.unwrap_or(read.testimony);
        let ResponseBody::Rows { at, answer: mut found } = body else {
            read.awaited = None;
            return self.on_read_failed(now_us, read, body);
        };
        let query = read
            .partial
            .as_ref()
            .map_or(&read.query, |partial| &partial.request().query);
        let Some(size) = self.reads.draw_page_size(query, &found) else {
            return self.on_page(now_us, read, at, found, None);
        };
        let end = truncate(&mut found, size);
        let page = ReadEvent::ShortPage {
            call,
            request,
            at,
            found,
            end,
        };
        let delay_us = self.reads.random.below(SHORT_PAGE_DELAY_US_MAX);
        self.plan_read_event(now_us + delay_us, page);
        self.reads.open.insert(call, read);
    }

    fn on_page(&mut self, now_us: u64, mut read: Read, at: Hlc, found: Answer, end: Option<PageEnd>) {
        read.awaited = None;
        let (at, paged) = match read.partial.take() {
            None => (at, Paged::first(&read.query, at, found, end)),
            Some(partial) => (partial.at(), partial.on_page(found, end)),
        };
        match paged {
            Paged::Whole(answer) => self.on_whole(now_us, read, at, answer),
            Paged::Partial(partial) => {
                self.count_read("short-page");
                self.request_page(now_us, &mut read, partial.request().clone());
                read.partial = Some(partial);
                self.reads.open.insert(read.call, read);
            }
        }
    }

    fn on_whole(&mut self, now_us: u64, mut read: Read, at: Hlc, answer: Answer) {
        let scanned = answer.ranges.iter().flatten().map(|(_, found)| found);
        let until = first_expiry(answer.keys.iter().flatten().chain(scanned));
        let found = ResponseBody::Rows { at, answer };
        let dated = Dated { found, at, until };
        match read.attempt.take() {
            None => self.end_read(now_us, &read, dated.found),
            Some(Attempt::Embedded(present)) => match dated.admitted(present) {
                Some((rows, _)) => self.admit(now_us, &read, rows),
                None => self.read_from_start(now_us, read, ReadMode::Strict),
            },
            Some(Attempt::Remote(mut attempt)) => {
                let witnesses = self.reads.witnesses.entry(read.handle).or_default();
                attempt.on_result(witnesses, dated, read.testimony);
                self.advance_attempt(now_us, read, attempt);
            }
        }
    }

    fn on_read_failed(&mut self, now_us: u64, mut read: Read, refusal: ResponseBody) {
        match read.attempt.take() {
            None => self.end_read(now_us, &read, refusal),
            Some(Attempt::Embedded(_)) => self.read_from_start(now_us, read, ReadMode::Strict),
            Some(Attempt::Remote(mut attempt)) => {
                attempt.on_read_failed();
                self.advance_attempt(now_us, read, attempt);
            }
        }
    }

    pub(super) fn on_read_event(&mut self, now_us: u64, slot: u32) {
        match self.reads.events.take(slot) {
            ReadEvent::Asked { call, node, timeout_us } => {
                let Some(read) = self.reads.open.get(&call) else { return };
                let host = &self.hosts[node];
                let (at_us, testimony) = match host.is_up(now_us) {
                    true => (now_us + self.way_us(read.handle, node), host.testimony(&self.outside)),
                    false => (timeout_us, None),
                };
                self.plan_read_event(at_us, ReadEvent::Heard { call, node, testimony });
            }
            ReadEvent::Heard { call, node, testimony } => {
                let witness = self.outside.topology.id_of(node);
                // A simulated read shares no request, so its own left when it began.
                let Some(began) = self.reads.open.get(&call).map(|read| read.began) else {
                    return;
                };
                self.with_attempt(now_us, call, |attempt, witnesses| {
                    attempt.on_testimony(witnesses, witness, began, testimony);
                });
            }
            ReadEvent::ShortPage {
                call,
                request,
                at,
                found,
                end,
            } => {
                if let Some(read) = self.reads.take_awaiting(call, request) {
                    self.on_page(now_us, read, at, found, Some(end));
                }
            }
            ReadEvent::Deadline { call } => {
                let deadline = self.reads.deadline;
                self.with_attempt(now_us, call, |attempt, _| attempt.on_read_timed_out(deadline));
            }
        }
    }

    /// Tells the remote attempt of a call something and advances it, unless it has ended.
    fn with_attempt(
        &mut self,
        now_us: u64,
        call: u64,
        tell: impl FnOnce(&mut QuorumRead<ResponseBody>, &mut Witnesses),
    ) {
        let Some(mut read) = self.reads.open.remove(&call) else {
            return;
        };
        match read.attempt.take() {
            Some(Attempt::Remote(mut attempt)) => {
                tell(&mut attempt, self.reads.witnesses.entry(read.handle).or_default());
                self.advance_attempt(now_us, read, attempt);
            }
            attempt => drop(self.reads.open.insert(call, Read { attempt, ..read })),
        }
    }

    fn plan_read_event(&mut self, at_us: u64, event: ReadEvent) {
        let slot = self.reads.events.insert(event);
        self.outside.queue.push(at_us, Event::Read { slot });
    }

    fn admit(&mut self, now_us: u64, read: &Read, rows: ResponseBody) {
        self.count_read("quorum-read");
        self.end_read(now_us, read, rows);
    }

    fn end_read(&mut self, now_us: u64, read: &Read, body: ResponseBody) {
        self.tell_client(now_us, read.client, ClientResponse { call: read.call, body });
    }

    /// Reports list these counts among the faults, where a calm run must show nothing.
    fn count_read(&mut self, kind: &'static str) {
        if self.reads.has_faults {
            *self.outside.faults.entry(kind).or_default() += 1;
        }
    }
}

/// Makes a page of the first `size` keys and entries of an answer that has more, and returns its end.
fn truncate(found: &mut Answer, size: usize) -> PageEnd {
    let Some(mut left) = size.checked_sub(found.keys.len()) else {
        found.keys.truncate(size);
        found.ranges.clear();
        return PageEnd {
            keys: size,
            ..PageEnd::default()
        };
    };
    let mut ranges = 0;
    while found.ranges[ranges].len() <= left {
        left -= found.ranges[ranges].len();
        ranges += 1;
    }
    found.ranges[ranges].truncate(left);
    let within = found.ranges[ranges].last().map(|(last, _)| (last.clone(), left));
    found.ranges.truncate(ranges + usize::from(within.is_some()));
    PageEnd {
        keys: found.keys.len(),
        ranges,
        within,
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::key::{Key, Value};
    use plimsoll::time::Timestamp;
    use plimsoll::transaction::Versioned;

    use super::*;

    #[test]
    fn a_short_page_ends_as_that_of_a_node_does() {
        let row = Versioned {
            timestamp: Timestamp::last_at(Hlc::ZERO),
            value: Value::default(),
        };
        let range = |keys: &[&str]| Vec::from_iter(keys.iter().map(|key| (Key::from(*key), row.clone())));
        let whole = Answer {
            keys: vec![None, None],
            ranges: vec![range(&["a", "b"]), range(&[]), range(&["c", "d"])],
        };
        for (size, keys, lengths, ranges, last) in [
            (1, 1, &[][..], 0, None),
            (2, 2, &[], 0, None),
            (3, 2, &[1], 0, Some("a")),
            (4, 2, &[2, 0], 2, None),
            (5, 2, &[2, 0, 1], 2, Some("c")),
        ] {
            let (mut page, within) = (whole.clone(), last.map(|last| (Key::from(last), 1)));
            assert_eq!(truncate(&mut page, size), PageEnd { keys, ranges, within });
            assert_eq!(page.keys.len(), keys);
            assert_eq!(Vec::from_iter(page.ranges.iter().map(Vec::len)), lengths);
        }
    }
}
