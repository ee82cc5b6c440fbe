//! Compares the answers to dry runs, watches and questions for a status with a serial execution.

use std::ops::ControlFlow;

use plimsoll_engine::engine::{Answer, DryRunResult};
use plimsoll_engine::executor::{KeyChange, Known, Place, SerialExecutor, SnapshotError};
use plimsoll_protocol::Reply;
use plimsoll_store::{History, MemoryVersions};

use super::calls::Request;

/// Returns what to count the answer as, or `None` if it is wrong.
pub(super) fn judge(
    request: &Request,
    answer: &Answer,
    serial: &SerialExecutor<MemoryVersions>,
) -> Option<&'static str> {
    match (request, answer) {
        (
            _,
            Answer::Reply(Reply::Refused(_))
            | Answer::Tried(Err(SnapshotError::Collected { .. }), _)
            | Answer::Changes(Err(SnapshotError::Collected { .. }), _),
        ) => Some("questions refused"),
        (Request::DryRun(transaction), Answer::Tried(Ok((at, Some(DryRunResult::Thunk(run)))), _)) => {
            (serial.dry_run(transaction, *at).ok()?.ok()? == *run).then_some("dry runs")
        }
        (Request::Status(id), Answer::Status(status)) => match (&status.known, serial.outcome(*id)) {
            (Known::Settled { effective, outcome, .. }, expected) => {
                (expected == Some((*effective, outcome.clone()))).then_some("outcomes looked up")
            }
            (_, expected) => expected
                .is_none_or(|(effective, _)| effective.hlc > status.evaluated)
                .then_some("outcomes not known yet"),
        },
        (Request::Changes(query), Answer::Changes(Ok(found), _)) => {
            let mut expected = Vec::new();
            serial
                .versions()
                .history_above(Default::default(), None, &mut |key, timestamp, value| {
                    let place = Place {
                        timestamp,
                        key: Some(key.clone()),
                    };
                    if query.range.contains(key) && query.after < place && place <= found.upto {
                        expected.push(KeyChange {
                            timestamp,
                            key: key.clone(),
                            value: value.cloned(),
                        });
                    }
                    ControlFlow::Continue(())
                });
            expected.sort_by_key(|change| change.timestamp);
            (expected == found.changes).then_some(if expected.is_empty() {
                "watches without changes"
            } else {
                "watches with changes"
            })
        }
        _ => None,
    }
}
