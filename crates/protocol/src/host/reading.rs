//! Reads over groups: all groups are read at one snapshot (I-30).
//!
//! The root group chooses the snapshot, as a node without groups does. Where every node holds every
//! group, the read then waits for the replicas here. Otherwise the front asks the nearest member of
//! each group, which answers as soon as no record that waits may write what is read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use super::super::message::{HostMessage, ReadId};
use super::super::{Effect, Input, Query, ReadMode, Refusal};
use super::tasks::{Gathered, Task};
use super::{Host, Step};
use crate::node::check_size;
use plimsoll_core::codec;
use plimsoll_core::groups::{GroupSet, Layout, Unread, Values};
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::limits::{CONTRIBUTION_BYTES_MAX, READS_WAITING_MAX, VERSION_RETENTION};
use plimsoll_core::time::{Hlc, Monotonic};

/// Distances to members are compared in steps of so many milliseconds.
const NEAR_MS: u128 = 4;

/// Smaller parts of reads are bounded by the number of reads.
const LARGE_BYTES: usize = 4 << 10;

/// The reads that wait at a host.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    /// Those of its clients that have their snapshot. Until then they wait in the root group.
    pub(super) placed: BTreeMap<(Hlc, RequestId), Read>,
    /// Those that fronts ask of each group here, and whose snapshots are not final in it yet.
    asked: BTreeMap<GroupId, BTreeMap<ReadId, Task>>,
    /// The last large query that a front has asked, as long as a group works on it.
    last_large: Weak<Query>,
    /// Whether a read has been placed, or a group has evaluated, since `placed` was looked through.
    pub(super) has_news: bool,
    /// The clock's ceiling when this run began. It tells runs apart even where they are not
    /// counted.
    began: Hlc,
}

#[derive(Clone, Debug)]
pub(super) struct Read {
    query: Query,
    /// The groups that it waits for, and what the others have sent.
    groups: GroupSet,
    values: Values,
    since: Monotonic,
    is_for_dry_run: bool,
    /// How often members were asked, and when to ask the next ones.
    attempts: u32,
    due_at: Monotonic,
}

impl Read {
    fn gathered(self, (at, request): (Hlc, RequestId), values: Result<Values, Unread>) -> Gathered {
        Gathered {
            request,
            at,
            query: self.query,
            values,
        }
    }
}

impl Reading {
    pub(super) fn above(ceiling: Hlc) -> Self {
        Self {
            began: ceiling,
            ..Self::default()
        }
    }

    /// Returns an equal query that is already here, or else this one. A front sends its query once
    /// for each group, and a node that holds many of them should not keep as many copies.
    pub(super) fn shared(&mut self, query: Arc<Query>) -> Arc<Query> {
        if query.parts() * size_of::<Key>() < LARGE_BYTES {
            return query;
        }
        if let Some(last) = self.last_large.upgrade().filter(|last| *last == query) {
            return last;
        }
        self.last_large = Arc::downgrade(&query);
        query
    }

    /// Drops what fronts have asked of a replica that is gone. They ask another member.
    pub(super) fn on_gone(&mut self, group: GroupId) {
        self.asked.remove(&group);
    }

    /// Drops the read of a request without an answer.
    pub(super) fn forget(&mut self, request: RequestId) {
        self.placed.retain(|(_, other), _| *other != request);
    }

    /// Lets all reads begin again, because a new map may give them other groups.
    pub(super) fn route_anew(&mut self, layout: &Arc<Layout>, now: Monotonic) {
        for ((at, _), read) in &mut self.placed {
            read.groups = layout.at(*at).map().read_by(&read.query);
            (read.values, read.due_at) = (Values::default(), now);
        }
    }
}

impl Host {
    /// The groups that a read waits for. A caller that asks only for the snapshot may then read any
    /// key at it. Groups elsewhere are not waited for, or a dead one would keep clients from
    /// connecting.
    fn read_by(&self, query: &Query, at: Hlc) -> GroupSet {
        match query.parts() == 0 && self.layout.is_uniform() {
            true => self.layout.map().all(),
            false => self.layout.at(at).map().read_by(query),
        }
    }

    /// [`Node::reads_ahead`](super::Node::reads_ahead) for the reads of the other replicas here.
    pub fn reads_ahead(&self) -> impl Iterator<Item = (RequestId, Hlc, &Query, GroupSet)> {
        let all = self.reading.placed.iter().take_while(|_| self.layout.is_uniform());
        let all = all.filter(|((at, _), read)| {
            !read.is_for_dry_run && read.groups.iter().all(|group| self.has_handed(group, *at))
        });
        all.map(|((at, request), read)| (*request, *at, &read.query, read.groups))
    }
}

impl Step<'_> {
    pub(super) fn on_read(
        &mut self,
        request: RequestId,
        mode: ReadMode,
        query: Query,
        is_for_dry_run: bool,
    ) -> Result<(), Refusal> {
        check_size(&query)?;
        self.root.check_serves()?;
        let (layout, now) = (&self.host.layout, self.now);
        if self.host.reading.placed.len() >= READS_WAITING_MAX {
            return Err(Refusal::overloaded("reads wait for their groups", READS_WAITING_MAX));
        }
        if self.asks_members(is_for_dry_run) && codec::encoded_len(&query) > CONTRIBUTION_BYTES_MAX {
            let what = format!("the keys of the query have {} bytes", codec::encoded_len(&query));
            return Err(Refusal::TooLarge {
                what,
                limit: CONTRIBUTION_BYTES_MAX,
            });
        }
        let is_up = |group: &_| self.host.is_available(*group, self.root, now.monotonic);
        let groups = self.host.read_by(&query, Hlc::MAX);
        let bounding = match groups.is_empty() {
            true => layout.map().all().iter().filter(is_up).collect(),
            false => groups,
        };
        let evaluated = self.host.evaluated(bounding).unwrap_or(self.root.evaluated());
        let known = match mode {
            // A front knows nothing of the members' progress at the start of an epoch.
            ReadMode::Snapshot if evaluated == Hlc::ZERO && !layout.is_uniform() => None,
            ReadMode::Snapshot => Some(evaluated),
            ReadMode::After(after) if after.hlc <= evaluated => Some(evaluated),
            ReadMode::At(at) if at <= evaluated || is_for_dry_run => Some(at),
            ReadMode::Strict | ReadMode::Bounded(_) | ReadMode::After(_) | ReadMode::At(_) => None,
        };
        self.check_groups(groups, known.unwrap_or(Hlc::MAX))?;
        match known {
            Some(at) => self.on_placed((at, request), query, is_for_dry_run),
            None => self.take_at_root(Input::Read { request, mode, query }),
        }
        // The groups make their promises while the root group does.
        let wanted = known.or(self.root.row_of(self.root.id()).map(|row| row.wanted));
        if let Some(wanted) = wanted.filter(|_| known.is_none_or(|at| at > evaluated)) {
            for group in groups.iter() {
                self.with(group, |state, process, _| state.want(process, wanted, now));
            }
        }
        Ok(())
    }

    /// Whether members are asked for a read. Otherwise the reader reads the replicas here.
    fn asks_members(&self, is_for_dry_run: bool) -> bool {
        is_for_dry_run || !self.host.layout.is_uniform()
    }

    /// Checks that these groups can be read at `at`, now or soon.
    fn check_groups(&self, groups: GroupSet, at: Hlc) -> Result<(), Refusal> {
        for group in groups.iter().map(|group| &self.host.groups[&group]) {
            if group.node.is_member() {
                group.node.check_serves()?;
            }
            if group.evaluated() < at {
                group.node.state.check_undisputed(self.now.monotonic)?;
                group.node.state.check_evaluates()?;
                group.check_available(self.root, self.now.monotonic)?;
            }
        }
        Ok(())
    }

    /// Goes on with a read whose snapshot is chosen.
    pub(super) fn on_placed(&mut self, (at, request): (Hlc, RequestId), query: Query, is_for_dry_run: bool) {
        let mut read = Read {
            groups: self.host.read_by(&query, at),
            query,
            values: Values::default(),
            since: self.now.monotonic,
            is_for_dry_run,
            attempts: 0,
            due_at: Monotonic::NEVER,
        };
        if self.asks_members(read.is_for_dry_run) {
            if read.groups.is_empty() {
                return self
                    .out
                    .gathered
                    .push(read.gathered((at, request), Ok(Values::default())));
            }
            self.ask_members((at, request), &mut read);
        }
        self.host.reading.placed.insert((at, request), read);
        self.host.reading.has_news = true;
    }

    fn read_id(&self, at: Hlc, request: RequestId) -> ReadId {
        ReadId {
            at,
            front: self.root.id(),
            run: self.run(),
            request,
        }
    }

    /// Tells the requests of this process from those of its earlier runs.
    fn run(&self) -> u64 {
        let number = self.root.state.run_number(&self.root.process);
        number.wrapping_add(self.host.reading.began.bits())
    }

    /// Whether this run of this front has asked under the id.
    pub(super) fn is_own(&self, id: ReadId) -> bool {
        id == self.read_id(id.at, id.request)
    }

    /// The member of a group to ask after so many others. Among those that are about equally near,
    /// a front keeps to the one in its zone, which then has the changes for its watches at hand.
    fn member_to_ask(&self, group: GroupId, attempt: u32) -> NodeId {
        let (own, layout, held) = (self.root.id(), &self.host.layout, &self.host.groups[&group]);
        let (beside, current) = (
            layout.beside(own, group),
            self.root.watermark().minus(self.root.profile().suspect_after),
        );
        let mut members = layout.members(group).to_vec();
        members.sort_by_key(|member| {
            let distance = (*member != own).then(|| self.root.one_way(*member).as_millis() / NEAR_MS);
            (
                self.root.health(*member, self.now.monotonic),
                held.is_behind(*member, current),
                distance,
                *member != beside,
            )
        });
        members[attempt as usize % members.len()]
    }

    /// Keeps a group from resting while it is read or watched, because its snapshots would lag.
    fn rouse(&mut self, group: GroupId) {
        if self.host.groups[&group]
            .node
            .is_unwanted_for(self.root.profile().active_for / 2, self.root)
        {
            let (wanted, now) = (self.root.wanted(), self.now);
            self.with(group, |state, process, _| state.want(process, wanted, now));
        }
    }

    /// Sends the driver's question to a member of a group.
    pub(super) fn inquire(&mut self, (group, attempt): (GroupId, u32), request: RequestId, question: Value) {
        self.rouse(group);
        let member = self.member_to_ask(group, attempt);
        let bytes = question.as_bytes().len();
        let message = HostMessage::Inquire {
            group,
            run: self.run(),
            request,
            question: Box::new(question),
        };
        self.host.frames.add(member, message, bytes);
    }

    fn ask_members(&mut self, (at, request): (Hlc, RequestId), read: &mut Read) {
        read.groups.iter().for_each(|group| self.rouse(group));
        let (id, profile) = (self.read_id(at, request), self.root.profile());
        let mut patience = profile.retransmit_min;
        // Each group gets the whole query, because the size of its page follows from it.
        let whole = Arc::new(read.query.clone());
        for group in read.groups.iter() {
            let asked = self.member_to_ask(group, read.attempts);
            patience = patience.max(profile.retransmit_min + self.root.one_way(asked) * 2);
            let query = Arc::clone(&whole);
            let message = match read.is_for_dry_run {
                true => HostMessage::Fetch(group, id, query),
                false => HostMessage::Read { group, id, query },
            };
            self.host.frames.add(asked, message, codec::encoded_len(&read.query));
        }
        read.due_at = self.now.monotonic.plus(profile.wait_after(patience, read.attempts));
        read.attempts += 1;
    }

    /// Refuses the reads that wait without hope, and asks other members for the rest.
    pub(super) fn look_at_reads(&mut self) {
        let now = self.now.monotonic;
        for ((at, request), mut read) in std::mem::take(&mut self.host.reading.placed) {
            let is_overdue = now.since(read.since) > VERSION_RETENTION;
            let overdue = read.groups.iter().next().filter(|_| is_overdue);
            let refusal = self.check_groups(read.groups, at).err();
            if let Some(refusal) = refusal.or(overdue.map(|group| Refusal::Unavailable { group })) {
                self.refuse(request, refusal);
                continue;
            }
            if read.due_at <= now {
                self.ask_members((at, request), &mut read);
            }
            self.host.reading.placed.insert((at, request), read);
        }
    }

    /// Takes a front's read of a group here. Without room it is dropped, and the front asks again.
    pub(super) fn on_asked(&mut self, group: GroupId, id: ReadId, read: Task) {
        let asked = self.host.reading.asked.entry(group).or_default();
        if asked.len() < READS_WAITING_MAX {
            asked.insert(id, read);
        }
    }

    pub(super) fn on_found(&mut self, group: GroupId, id: ReadId, found: Result<Values, Unread>) {
        let (ReadId { at, request, .. }, is_own, placed) = (id, self.is_own(id), &mut self.host.reading.placed);
        let Some(mut read) = is_own.then(|| placed.remove(&(at, request))).flatten() else {
            return;
        };
        read.groups = read.groups.without(group);
        let is_large = found.as_ref().is_ok_and(|part| part.weight() >= LARGE_BYTES);
        let limit = self.host.limits.gathered_bytes;
        if is_large
            && placed.values().map(|read| read.values.weight()).sum::<usize>() > limit
            && !read.groups.is_empty()
        {
            let what = "bytes of reads wait for further groups".into();
            return self.refuse(request, Refusal::Overloaded { what, limit });
        }
        match found.map(|found| found.and(std::mem::take(&mut read.values))) {
            Ok(values) if !read.groups.is_empty() => drop(placed.insert((at, request), Read { values, ..read })),
            values if self.host.placing.is_reading(request) => self.host.placing.on_found(values),
            values => self.out.gathered.push(read.gathered((at, request), values)),
        }
    }

    /// Lets these reads go without waiting for their groups, where nothing can change what they
    /// find.
    pub(super) fn on_settled(&mut self, requests: &[RequestId]) {
        let requests = BTreeSet::from_iter(requests);
        let placed = self.host.reading.placed.iter_mut();
        for (_, read) in placed.filter(|((_, request), _)| requests.contains(request)) {
            (read.groups, self.host.reading.has_news) = (GroupSet::default(), true);
        }
    }

    /// Hands out the reads whose groups have come far enough here.
    pub(super) fn release_reads(&mut self) {
        let (groups, reading) = (&self.host.groups, &mut self.host.reading);
        for (group, asked) in &mut reading.asked {
            let handed = groups[group].node.handed().min(Some(self.host.mapped_upto));
            while let Some(first) = asked.first_entry().filter(|first| Some(first.key().at) <= handed) {
                self.out.tasks.push((*group, first.remove()));
            }
        }
        if std::mem::take(&mut reading.has_news) && self.host.layout.is_uniform() {
            let has_reached = |group, at| groups[&group].node.readable() >= Some(at);
            let is_ready = |(at, _): &(Hlc, _), read: &mut Read| {
                !read.is_for_dry_run && read.groups.iter().all(|group| has_reached(group, *at))
            };
            let ready = reading.placed.extract_if(.., is_ready);
            let effects = &mut self.out.effects;
            effects.extend(ready.map(|((at, request), Read { query, .. })| Effect::Read { request, at, query }));
        }
    }
}
