//! What replicas have evaluated and clients were told, and the checks of it.
//!
//! The reference is the executor of a database without groups. It gets the records that all their
//! participants have handed out within the tenure of their fronts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::questions;
use plimsoll_core::groups::{Forget, GroupId, GroupMap, GroupSet, Layout, Route};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Outcome, Record, Settlement};
use plimsoll_engine::engine::{Answer, Page};
use plimsoll_engine::executor::{SerialExecutor, SnapshotError};
use plimsoll_protocol::{Batch, Query, ReadMode, Reply};
use plimsoll_store::MemoryVersions;

use super::calls::Request;

/// What must hold in every walk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// All replicas agree on the tenure of a record, and those of one group on its result.
    Agreement,
    /// An id takes effect at one timestamp at most, and at none if every front refused it.
    Once,
    /// A transaction or a strict read lies above all that was answered before it began.
    RealTime,
    /// Results and answers are those of a serial execution over one store.
    Serial,
    /// A read finds what that store has at its snapshot.
    Read,
    /// After the faults, every call is answered and every replica catches up.
    Progress,
    /// No assertion of the core fails, no node halts, and every message is valid.
    Assertion,
}

/// A check that has failed.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Which one.
    pub check: Check,
    /// The values that show it.
    pub what: String,
}

pub(super) type Checked = Result<(), Violation>;

impl Check {
    pub(super) fn fail(self, what: String) -> Checked {
        Err(Violation { check: self, what })
    }
}

/// The history of one walk.
#[derive(Default)]
pub(super) struct Journal {
    pub(super) counts: BTreeMap<&'static str, u64>,
    /// The calls without an answer: where each was made, and the highest answer before it.
    pub(super) open: BTreeMap<u64, (NodeId, Request, Hlc)>,
    /// The highest timestamp that a client was told.
    pub(super) answered: Hlc,
    /// For each id, that timestamp at its first call, and how many calls were not refused.
    ids: BTreeMap<TransactionId, (Hlc, u32)>,
    pub(super) answers: Vec<Settlement>,
    reads: Vec<(Query, Page)>,
    questions: Vec<(Request, Answer)>,
    records: BTreeMap<Timestamp, Handed>,
    effects: BTreeMap<TransactionId, Timestamp>,
}

/// A record that is final in some groups.
struct Handed {
    record: Arc<Record>,
    is_in_tenure: bool,
    groups: GroupSet,
    results: BTreeMap<GroupId, Settlement>,
}

impl Journal {
    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(super) fn on_call(&mut self, call: u64, front: NodeId, request: Request) {
        if let Request::Submit(transaction) = &request {
            self.ids.entry(transaction.id).or_insert((self.answered, 0)).1 += 1;
        }
        self.open.insert(call, (front, request, self.answered));
    }

    pub(super) fn on_answer(&mut self, call: u64, answer: Answer) -> Checked {
        let (_, request, before) = self.open.remove(&call).expect("a call is answered once");
        match (request, answer) {
            (Request::Submit(transaction), Answer::Settled(settlement, _)) if settlement.id == transaction.id => {
                self.count("transactions answered");
                self.answered = self.answered.max(settlement.effective.hlc);
                self.answers.push(settlement);
            }
            (Request::Submit(transaction), Answer::Reply(Reply::Refused(_))) => {
                self.count("transactions refused");
                self.ids.entry(transaction.id).or_default().1 -= 1;
            }
            (Request::Submit(_), Answer::Reply(Reply::Unknown(_))) => self.count("transactions in doubt"),
            (Request::Read(mode, query), Answer::Rows(Ok(page), _)) => {
                let mut seen = self.effects.values().map(|at| at.hlc);
                if mode == ReadMode::Strict && seen.any(|at| page.at < at && at <= before) {
                    return Check::RealTime.fail(format!("a read at {} began after an answer at {before}", page.at));
                }
                self.count("reads answered");
                self.answered = self.answered.max(page.at);
                self.reads.push((query, page));
            }
            (
                Request::Read(..),
                Answer::Reply(Reply::Refused(_)) | Answer::Rows(Err(SnapshotError::Collected { .. }), _),
            ) => self.count("reads refused"),
            (Request::Place(_), Answer::Reply(Reply::Changed { .. })) => self.count("late rules that hold"),
            (Request::Place(_), Answer::Reply(_)) => self.count("late rules that have failed"),
            (request @ (Request::DryRun(_) | Request::Changes(_) | Request::Status(_)), answer) => {
                self.questions.push((request, answer))
            }
            (request, answer) => return Check::Serial.fail(format!("{request:?} is answered by {answer:?}")),
        }
        Ok(())
    }

    pub(super) fn on_batch(&mut self, group: GroupId, batch: &Batch, void: &[Timestamp]) -> Checked {
        for (at, record) in &batch.records {
            let is_in_tenure = !void.contains(at);
            let known = self.records.entry(*at).or_insert_with(|| Handed {
                record: Arc::clone(record),
                is_in_tenure,
                groups: GroupSet::default(),
                results: BTreeMap::new(),
            });
            known.groups = known.groups.with(group);
            if (&known.record, known.is_in_tenure) != (record, is_in_tenure) {
                return Check::Agreement.fail(format!("replicas differ on the record at {at}, or on its tenure"));
            }
        }
        Ok(())
    }

    pub(super) fn on_result(&mut self, group: GroupId, result: &Settlement) -> Checked {
        let (at, id) = (result.record, result.id);
        let handed = self.records.get_mut(&at).expect("a result has its record");
        let known = handed.results.entry(group).or_insert_with(|| result.clone());
        if known != result {
            return Check::Agreement.fail(format!("{group} has both {known:?} and {result:?}"));
        }
        if !is_effect(result) {
            return Ok(());
        }
        match (*self.effects.entry(id).or_insert(at), self.ids[&id]) {
            (first, _) if first != at => Check::Once.fail(format!("{id} takes effect at {first} and at {at}")),
            (_, (before, _)) if at.hlc <= before => {
                Check::RealTime.fail(format!("{at} began after an answer at {before}"))
            }
            _ => Ok(()),
        }
    }

    /// How far every replica must have evaluated before the history is judged.
    pub(super) fn horizon(&self) -> Hlc {
        let last = self.records.keys().next_back();
        last.map_or(self.answered, |at| at.hlc.max(self.answered))
    }

    /// Compares the whole history with a serial execution.
    pub(super) fn judge(&mut self, layout: &Arc<Layout>, registry: Arc<Registry>) -> Checked {
        let mut serial = SerialExecutor::new(registry, MemoryVersions::default());
        for (at, handed) in std::mem::take(&mut self.records) {
            self.judge_record(at, handed, layout.at(at.hlc).map(), &mut serial)?;
        }
        let refused: BTreeSet<_> = self.effects.keys().filter(|id| self.ids[id].1 == 0).collect();
        if !refused.is_empty() {
            return Check::Once.fail(format!("{refused:?} were refused and took effect"));
        }
        for answer in &self.answers {
            let expected = serial.outcome(answer.id);
            if expected != Some((answer.effective, answer.outcome.clone())) {
                return Check::Serial.fail(format!("a client got {answer:?} in place of {expected:?}"));
            }
        }
        for (request, answer) in std::mem::take(&mut self.questions) {
            match questions::judge(&request, &answer, &serial) {
                Some(kind) => self.count(kind),
                None => return Check::Read.fail(format!("{request:?} is answered by {answer:?}")),
            }
        }
        for (query, page) in &self.reads {
            let expected = serial.read(page.at, query);
            if expected.as_ref() != Ok(&page.found) {
                return Check::Read.fail(format!("{query:?} found {page:?} in place of {expected:?}"));
            }
        }
        Ok(())
    }

    fn judge_record(
        &mut self,
        at: Timestamp,
        handed: Handed,
        map: &GroupMap,
        serial: &mut SerialExecutor<MemoryVersions>,
    ) -> Checked {
        let route = Route::of(&handed.record.transaction, map);
        let (kind, exists) = match Forget::of(&handed.record.transaction) {
            Some(_) => ("records that delete contributions", false),
            None if !handed.is_in_tenure => ("records outside their tenure", false),
            None if handed.groups != route.participants => ("records absent from a participant", false),
            None if route.is_across() => ("records over several groups", true),
            None => ("records in one group", true),
        };
        self.count(kind);
        // The bound does not rise, so the store keeps every snapshot.
        let (records, upto) = (Vec::from_iter(exists.then_some((at, handed.record))), Hlc::ZERO);
        let effect = serial
            .evaluate(&Batch { records, upto })
            .settlements
            .pop()
            .filter(is_effect);
        for group in handed.groups.iter() {
            let found = handed.results.get(&group).filter(|result| is_effect(result));
            let expected = effect.as_ref().filter(|_| route.evaluators.contains(group));
            // A snapshot may carry a result that no replica has reported.
            if found != expected && handed.results.contains_key(&group) {
                return Check::Serial.fail(format!("{group} has {found:?} in place of {expected:?}"));
            }
        }
        Ok(())
    }
}

/// Whether a group ran the thunk of a record.
fn is_effect(result: &Settlement) -> bool {
    result.effective == result.record && result.outcome != Outcome::Aborted(Abort::Skipped)
}
