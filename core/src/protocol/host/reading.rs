//! Reads over groups: all groups are read at one snapshot (I-30).
//!
//! The root group chooses the snapshot, as a node without groups does. Where every node holds every
//! group, the read then waits for the replicas here. Otherwise the front asks the nearest member of
//! each group, which answers as soon as no record that waits may write what is read.

use std::collections::BTreeMap;

use super::super::message::{HostMessage, ReadId};
use super::super::{Effect, Input, Query, ReadMode, Refusal};
use super::Step;
use super::tasks::{Gathered, Task};
use crate::codec;
use crate::groups::{GroupSet, Unread, Values};
use crate::id::{GroupId, NodeId, RequestId};
use crate::key::Value;
use crate::limits::{CONTRIBUTION_BYTES_MAX, READS_WAITING_MAX, VERSION_RETENTION};
use crate::protocol::node::check_size;
use crate::time::{Hlc, Monotonic};

/// Distances to members are compared in steps of so many milliseconds.
const NEAR_MS: u128 = 4;

/// The reads that wait at a host.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    /// Those of its clients for which the root group chooses a snapshot.
    unplaced: BTreeMap<RequestId, Read>,
    /// Those that have their snapshot.
    placed: BTreeMap<(Hlc, RequestId), Read>,
    /// Those that fronts ask of each group here, and whose snapshots are not final in it yet.
    asked: BTreeMap<GroupId, BTreeMap<ReadId, Task>>,
    /// Whether a read has been placed, or a group has evaluated, since `placed` was looked through.
    pub(super) has_news: bool,
    /// The clock's ceiling when this run began. It tells runs apart even where they are not
    /// counted.
    began: Hlc,
}

#[derive(Clone, Debug)]
struct Read {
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

impl Reading {
    pub(super) fn above(ceiling: Hlc) -> Self {
        Self {
            began: ceiling,
            ..Self::default()
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.placed.is_empty()
    }

    /// Drops what fronts have asked of a replica that is gone. They ask another member.
    pub(super) fn on_gone(&mut self, group: GroupId) {
        self.asked.remove(&group);
    }

    /// Drops a read that the root group has refused.
    pub(super) fn on_refused(&mut self, request: RequestId) {
        self.unplaced.remove(&request);
    }
}

impl Step<'_> {
    pub(super) fn on_read(&mut self, request: RequestId, mode: ReadMode, query: Query, is_for_dry_run: bool) {
        if let Err(refusal) = self.try_read(request, mode, query, is_for_dry_run) {
            self.refuse(request, refusal);
        }
    }

    fn try_read(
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
            return Err(Refusal::Overloaded {
                what: "reads wait for their groups".into(),
                limit: READS_WAITING_MAX,
            });
        }
        if self.asks_members(is_for_dry_run) && codec::encoded_len(&query) > CONTRIBUTION_BYTES_MAX {
            let what = format!("the keys of the query have {} bytes", codec::encoded_len(&query));
            return Err(Refusal::TooLarge {
                what,
                limit: CONTRIBUTION_BYTES_MAX,
            });
        }
        // A caller that asks only for the snapshot may then read any key at it. Groups elsewhere
        // are not waited for, or a dead one would keep clients from connecting.
        let is_up = |group: &GroupId| self.host.is_available(*group, self.root, now.monotonic);
        let (all, read) = (layout.map().all(), layout.map().read_by(&query));
        let (groups, bounding) = match query.parts() {
            0 if layout.is_uniform() => (all, all),
            0 => (read, all.iter().filter(is_up).collect()),
            _ => (read, read),
        };
        let evaluated = self.host.evaluated(bounding).unwrap_or(self.root.evaluated());
        let read = Read {
            query,
            groups,
            values: Values::default(),
            since: now.monotonic,
            is_for_dry_run,
            attempts: 0,
            due_at: Monotonic::NEVER,
        };
        let known = match mode {
            // A front knows nothing of the members' progress at the start of an epoch.
            ReadMode::Snapshot if evaluated == Hlc::ZERO && !layout.is_uniform() => None,
            ReadMode::Snapshot => Some(evaluated),
            ReadMode::After(after) if after.hlc <= evaluated => Some(evaluated),
            ReadMode::At(at) if at <= evaluated => Some(at),
            ReadMode::Strict | ReadMode::Bounded(_) | ReadMode::After(_) | ReadMode::At(_) => None,
        };
        self.check_groups(groups, known.unwrap_or(Hlc::MAX))?;
        self.host.reading.unplaced.insert(request, read);
        if let Some(at) = known {
            self.on_placed(request, at);
            return Ok(());
        }
        self.take_at_root(Input::Read {
            request,
            mode,
            query: Query::default(),
        });
        // The groups make their promises while the root group does.
        let wanted = self.root.row_of(self.root.id()).map_or(Hlc::ZERO, |row| row.wanted);
        groups
            .iter()
            .for_each(|group| self.with(group, |state, process, _| state.want(process, wanted, now)));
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
                group.node.check_undisputed(self.now.monotonic)?;
                group.node.check_evaluates()?;
                group.check_available(self.root, self.now.monotonic)?;
            }
        }
        Ok(())
    }

    /// Goes on with a read whose snapshot is chosen.
    pub(super) fn on_placed(&mut self, request: RequestId, at: Hlc) {
        let mut read = self
            .host
            .reading
            .unplaced
            .remove(&request)
            .expect("the host has made the request");
        if self.asks_members(read.is_for_dry_run) {
            if read.groups.is_empty() {
                return self.out.gathered.push(Gathered {
                    request,
                    at,
                    query: read.query,
                    values: Ok(read.values),
                });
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
            run: self.root.run_number().wrapping_add(self.host.reading.began.bits()),
            request,
        }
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
                !self.root.hears(*member),
                held.is_behind(*member, current),
                distance,
                *member != beside,
            )
        });
        members[attempt as usize % members.len()]
    }

    /// Sends the driver's question to a member of a group.
    pub(super) fn inquire(&mut self, (group, attempt): (GroupId, u32), request: RequestId, question: Value) {
        let (member, id) = (self.member_to_ask(group, attempt), self.read_id(Hlc::ZERO, request));
        let (bytes, question) = (question.as_bytes().len(), Box::new(question));
        self.host
            .frames
            .add(member, HostMessage::Inquire { group, id, question }, bytes);
    }

    fn ask_members(&mut self, (at, request): (Hlc, RequestId), read: &mut Read) {
        let (id, profile) = (self.read_id(at, request), self.root.profile());
        let mut patience = profile.retransmit_min;
        for group in read.groups.iter() {
            let asked = self.member_to_ask(group, read.attempts);
            patience = patience.max(profile.retransmit_min + self.root.one_way(asked) * 2);
            let query = Box::new(read.query.clone());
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
            let overdue = read
                .groups
                .iter()
                .next()
                .filter(|_| now.since(read.since) > VERSION_RETENTION);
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
        match found.map(|found| found.and(std::mem::take(&mut read.values))) {
            Ok(values) if !read.groups.is_empty() => drop(placed.insert((at, request), Read { values, ..read })),
            values => self.out.gathered.push(Gathered {
                request,
                at,
                query: read.query,
                values,
            }),
        }
    }

    /// Hands out the reads whose groups have come far enough here.
    pub(super) fn release_reads(&mut self) {
        let (groups, reading) = (&self.host.groups, &mut self.host.reading);
        for (group, asked) in &mut reading.asked {
            while let Some(first) = asked
                .first_entry()
                .filter(|first| Some(first.key().at) <= groups[group].node.handed())
            {
                self.out.tasks.push((*group, first.remove()));
            }
        }
        if std::mem::take(&mut reading.has_news) && self.host.layout.is_uniform() {
            let is_ready = |(at, _): &(Hlc, _), read: &mut Read| {
                !read.is_for_dry_run
                    && read
                        .groups
                        .iter()
                        .all(|group| groups[&group].node.readable() >= Some(*at))
            };
            let ready = reading.placed.extract_if(.., is_ready);
            self.out
                .effects
                .extend(ready.map(|((at, request), Read { query, .. })| Effect::Read { request, at, query }));
        }
    }
}
