//! I-23 and I-27, and I-8, I-9 and I-11 over groups: the ends of records, and the answers.

use super::super::Invariant;
use super::super::order::print;
use super::Look;
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Outcome, Settlement};

/// Whether the thunk was run for this record. Otherwise it was passed over, or its id decided.
fn was_run(settlement: &Settlement) -> bool {
    let is_unrun = matches!(
        settlement.outcome,
        Outcome::Aborted(
            Abort::Skipped
                | Abort::Expired { .. }
                | Abort::FromFuture { .. }
                | Abort::IdTaken { .. }
                | Abort::Void { .. }
                | Abort::Unseeded { .. }
        )
    );
    settlement.effective == settlement.record && !is_unrun
}

impl Look<'_> {
    /// Whether the record at `at` is in its tenure, keeps the late rules, and is final in all its
    /// groups by now.
    fn exists(&self, at: Timestamp) -> bool {
        let holds = |group| self.watcher(group).order.has(at);
        // The observer does not see what the copy of a disk is handed.
        let seen = self.groups.records.get(&at);
        self.is_in_tenure(at)
            && seen.is_none_or(|seen| !seen.breaks_late_rules && seen.route.participants.iter().all(holds))
    }

    /// Invariant I-23: a thunk runs only for a record that exists, and then alike in all groups.
    /// Invariant I-27: only such a record leaves an outcome.
    pub(super) fn on_verdict(&mut self, group: GroupId, settlement: &Settlement) {
        let Settlement {
            record, id, effective, ..
        } = *settlement;
        let seen = self.groups.records.get_mut(&record);
        let Some(seen) = seen.filter(|seen| seen.route.evaluators.contains(group)) else {
            return;
        };
        let verdict = was_run(settlement).then(|| print(settlement));
        let (is_first, is_home) = (seen.verdict.is_none(), seen.route.home == group);
        let is_alike = *seen.verdict.get_or_insert(verdict) == verdict;
        self.require(is_alike, Invariant::Verdict, || {
            format!("ends {id} at {record} in {group} otherwise than another replica of its groups")
        });
        if effective != record {
            self.require(self.exists(effective), Invariant::OneHome, || {
                format!("gives {id} the outcome at {effective}, which is void")
            });
        } else if is_home && settlement.outcome == Outcome::Aborted(Abort::Skipped) {
            let mut decrees = self.root.epochs.iter().filter_map(|epoch| epoch.decided.as_ref());
            let is_skipped = decrees.any(|decree| decree.skipped == Some(Skip::Record(record)));
            self.require(is_skipped || !self.exists(record), Invariant::Verdict, || {
                format!("takes {id} at {record} to be void, and it is final in all its groups")
            });
        } else if is_first && verdict.is_some() {
            self.on_effect(group, settlement);
        }
    }

    /// Checks the first run of a thunk. Invariant I-27: its id has no other. Invariant I-9: it lies
    /// above everything that was answered before it was submitted.
    fn on_effect(&mut self, group: GroupId, &Settlement { record, id, .. }: &Settlement) {
        self.require(self.exists(record), Invariant::Verdict, || {
            format!("runs {id} at {record} in {group}, and it is void or not final in another group")
        });
        let first = *self.groups.effects.entry(id).or_insert(record);
        self.require(first == record, Invariant::OneHome, || {
            format!("runs {id} at {record} in {group}, and it was run at {first}")
        });
        if let Some(answered) = self.groups.submitted.get(&id).copied().flatten() {
            self.require(record > answered, Invariant::RealTime, || {
                format!(
                    "runs {id} at {record}, which was submitted after the transaction at {answered} had been answered"
                )
            });
        }
    }

    /// Invariant I-8: a client is told what was evaluated, for a record that exists.
    pub(super) fn on_answer(&mut self, settlement: &Settlement) {
        let Settlement {
            record, id, effective, ..
        } = *settlement;
        if was_run(settlement) {
            let verdict = self.groups.records.get(&record).and_then(|seen| seen.verdict);
            let is_evaluated = verdict.is_none_or(|verdict| verdict == Some(print(settlement)));
            self.require(is_evaluated && self.exists(record), Invariant::Durability, || {
                format!("answers {id} at {record}, which is not final in all its groups, or has another outcome")
            });
        }
        self.groups.answered = self.groups.answered.max(Some(effective));
    }

    /// Invariant I-11: a strict read contains everything that was answered before it began.
    pub(super) fn on_snapshot_given(&mut self, request: RequestId, at: Hlc) {
        if let Some(answered) = self.host().strict_reads.remove(&request).flatten() {
            self.require(at >= answered.hlc, Invariant::StrictReads, || {
                format!("reads at {at}, and before the read began {answered} had been answered")
            });
        }
    }
}
