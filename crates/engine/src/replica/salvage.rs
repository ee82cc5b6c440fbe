//! What a new cluster can take from the log of a stopped replica, even a damaged one.
//!
//! It needs none of the old votes, so a lost entry matters only if it may have held a record that
//! is not flushed. Tests: `tests/recovery/log.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::inspection::Inspection;
use super::restatement::Restatement;
use plimsoll_core::id::{GroupId, NodeId, StorageId};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;
use plimsoll_store::segments::stopped::StoppedLog;

/// Where a log has lost entries that nothing stands for.
#[derive(Debug)]
pub struct LogDamage {
    /// The first damage, in words.
    pub finding: String,
    gaps: Vec<Gap>,
    /// Whether one node has issued all records, which then ascend within each group.
    is_ascending: bool,
}

/// What stands around some lost entries.
#[derive(Debug, Default)]
struct Gap {
    record_before: BTreeMap<GroupId, Hlc>,
    record_after: BTreeMap<GroupId, Hlc>,
    /// A ceiling lies ahead of all that was logged before it.
    ceiling_after: Option<Hlc>,
}

impl LogDamage {
    /// The bound after which records of a group may be lost; `None` if all lost ones are flushed.
    pub fn hole(&self, group: GroupId, flushed: Hlc) -> Option<Hlc> {
        let of = |records: &BTreeMap<GroupId, Hlc>| records.get(&group).copied().filter(|_| self.is_ascending);
        let is_flushed = |gap: &Gap| {
            let mut bounds = gap.ceiling_after.into_iter().chain(of(&gap.record_after));
            bounds.any(|bound| bound <= flushed)
        };
        let first = self.gaps.iter().find(|gap| !is_flushed(gap))?;
        Some(of(&first.record_before).unwrap_or_default().max(flushed))
    }
}

/// Reads every entry that can be read, of a replica whose cluster began with `first_members`.
///
/// # Errors
///
/// The log is missing, foreign or of a later format, or the medium fails.
pub fn salvage(
    disk: &Arc<dyn Disk>,
    storage: StorageId,
    first_members: &[NodeId],
) -> Result<(Recovered, Option<LogDamage>), StoreError> {
    let error = match Inspection::keeping(disk, |_| true) {
        Ok(found) => return Ok((found.map(|found| found.recovered).unwrap_or_default(), None)),
        Err(error) => error,
    };
    let log = StoppedLog::of(&**disk, storage)?;
    if !error.is_damage() || log.last_stretch() == 0 {
        return Err(error);
    }
    let restated = Restatement::load(&**disk, storage)?
        .into_iter()
        .flat_map(|found| found.state);
    let mut recovered = Recovered::from_entries(
        restated.filter(|entry| matches!(entry.unwrapped().1, LogEntry::Decree(_) | LogEntry::Holds(_))),
    );
    let (mut gaps, mut last) = (Vec::<Gap>::new(), BTreeMap::new());
    for stretch in 0..=log.last_stretch() {
        gaps.extend((stretch > 0).then(|| Gap {
            record_before: last.clone(),
            ..Gap::default()
        }));
        log.read(stretch, &mut |_, entry: LogEntry| {
            let (group, records) = (entry.unwrapped().0, entry.records());
            for gap in gaps.iter_mut().rev().take_while(|gap| gap.ceiling_after.is_none()) {
                if let LogEntry::Ceiling(ceiling) = entry {
                    gap.ceiling_after = Some(ceiling);
                } else if let Some(first) = records.first() {
                    gap.record_after.entry(group).or_insert(first.hlc);
                }
            }
            last.extend(records.last().map(|record| (group, record.hlc)));
            recovered.add(entry);
        })?;
    }
    let damage = LogDamage {
        finding: error.finding(),
        is_ascending: first_members.len() == 1
            && recovered.decrees().all(|decree| decree.coordinators == first_members),
        gaps,
    };
    Ok((recovered, Some(damage)))
}
