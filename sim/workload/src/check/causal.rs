//! Jepsen's test for a *causal reverse*: a read sees a write, and misses one that was answered
//! before that write began. Writes to different groups show it, if the groups have no common order.

use std::collections::BTreeMap;

use super::operation::Operations;
use super::verdict::{Accusations, Verdict};
use crate::history::{History, MicroOperation};

/// Judges a history in which each register is written at most once. Reads of any age count.
///
/// Fails with `causal-reverse`.
pub fn causal_reverse(history: &History) -> Verdict {
    let operations = Operations::of(history);
    let list = &operations.list;
    let mut writers = BTreeMap::new();
    for (place, operation) in list.iter().enumerate() {
        for step in operation.value {
            if let MicroOperation::Write { key, .. } = step {
                writers.insert(*key, place);
            }
        }
    }
    let mut accusations = Accusations::default();
    for (reader, operation) in list.iter().enumerate().filter(|(_, operation)| operation.is_ok()) {
        let reads = operation.value.iter().filter_map(|step| match step {
            MicroOperation::ReadRegister {
                key,
                value: Some(value),
            } => Some((*writers.get(key)?, value.is_some())),
            _ => None,
        });
        let (seen, missed): (Vec<_>, Vec<_>) = reads.partition(|(_, is_seen)| *is_seen);
        let last_seen = seen.iter().map(|(writer, _)| (list[*writer].invoke, *writer)).max();
        let first_missed = missed
            .iter()
            .filter_map(|(writer, _)| Some((list[*writer].before()?, *writer)))
            .min();
        if let (Some((invoked, later)), Some((answered, earlier))) = (last_seen, first_missed)
            && answered < invoked
        {
            accusations.add("causal-reverse", || {
                let text = "a read sees the second write and not the first, which was answered before the second began";
                (
                    text.to_owned(),
                    [earlier, later, reader].map(|place| operations.evidence(place)).into(),
                )
            });
        }
    }
    accusations.verdict()
}
