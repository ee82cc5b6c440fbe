//! Marks the typed values of format 1, which have no shape, so that they can still be decoded.
//!
//! Nothing in a value says whether it is typed. Rows of tables always are. For other keys the thunk
//! that wrote them tells, if its record is still in the log, and otherwise the operator must.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use super::thunks;
use crate::runtime::setup::folders::folder_when_free;
use plimsoll_core::codec::{Dialect, marked_as_first_format};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::record::Submitted;
use plimsoll_core::table::is_row;
use plimsoll_core::thunk::{RESERVED_PREFIX, View};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Content, Ended, Outcome, Record, ThunkId, Transaction, Versioned};
use plimsoll_engine::replica::{DiskState, ReplicaState, StateOptions};
use plimsoll_store::versions::{DiskVersions, Settled, Standing};
use plimsoll_store::{History, Portion, StoreError, Versions};

/// How many records of each thunk are tried out.
const TRIED_MAX: usize = 256;

/// After so many bytes of rows, or so many outcomes, they are flushed.
const FLUSH_BYTES: u64 = 64 << 20;
const FLUSH_OUTCOMES: usize = 1 << 20;

/// What a thunk was seen to write outside of tables.
#[derive(Clone, Copy, Default)]
struct Habit {
    tried: usize,
    writes_typed: bool,
    writes_bytes: bool,
}

/// Returns what says of a key and the timestamp of its value whether that is typed. `logged` are
/// all records of the logs, and `declared` the prefixes that the operator has named.
pub(in super::super) fn typed_rows<'a>(
    state: &DiskState,
    logged: &BTreeMap<Timestamp, Arc<Record>>,
    declared: Option<&'a [Key]>,
) -> Result<impl Fn(&Key, Timestamp) -> bool + use<'a>, String> {
    let mut habits = BTreeMap::<ThunkId, Habit>::new();
    let mut writers = BTreeMap::new();
    for (at, record) in logged.iter().rev().filter(|_| declared.is_none()) {
        let transaction = {
            let _shapeless = Dialect::Shapeless.enter();
            thunks::current(&record.transaction)
        };
        let (thunk, arguments) = (&transaction.call.thunk, &transaction.call.arguments);
        if !thunk.name.starts_with(RESERVED_PREFIX) && transaction.footprint.writes.iter().any(is_plain) {
            writers.insert(*at, thunk.clone());
            habits.entry(thunk.clone()).or_default().observe(
                state,
                *at,
                Transaction::new(
                    transaction.id,
                    Submitted::bare(thunk.clone(), arguments.clone()),
                    transaction.footprint.clone(),
                ),
            );
        }
    }
    // Whether a record wrote typed values, where its thunk always writes the same kind.
    let is_clear = |habit: &Habit| habit.writes_typed != habit.writes_bytes;
    let kind = |(at, thunk): (Timestamp, ThunkId)| {
        Some((at, habits.get(&thunk).filter(|habit| is_clear(habit))?.writes_typed))
    };
    let kinds: BTreeMap<Timestamp, bool> = writers.into_iter().filter_map(kind).collect();
    if let Some((thunk, _)) = habits.iter().find(|(_, habit)| habit.writes_typed) {
        let (versions, mut unclear) = (state.executor().versions(), None);
        versions.history(versions.evaluated(), None, &mut |key, at, value| {
            let is_unclear =
                is_plain(key) && value.is_some_and(|value| !value.as_bytes().is_empty()) && !kinds.contains_key(&at);
            unclear = is_unclear.then(|| key.clone());
            if is_unclear {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        if let Some(key) = unclear {
            return Err(format!(
                "thunk {thunk} writes typed values outside of tables, and format 1 does not say whether the value at \
                 {key} is one; name the prefixes of all such keys with `plimsoll rebuild --typed PREFIX` or \
                 `Rebuild::typed_keys`"
            ));
        }
    }
    Ok(move |key: &Key, at| {
        let is_declared = |prefix: &Key| key.as_bytes().starts_with(prefix.as_bytes());
        is_row(key)
            || is_plain(key) && (kinds.get(&at) == Some(&true) || declared.unwrap_or_default().iter().any(is_declared))
    })
}

/// Whether a key belongs to users, and to no table.
fn is_plain(key: &Key) -> bool {
    !key.is_system() && !is_row(key)
}

impl Habit {
    /// Runs a transaction in both dialects, over the state and over nothing. A typed value is two
    /// bytes longer in one of them.
    fn observe(&mut self, state: &DiskState, at: Timestamp, transaction: Transaction) {
        self.tried += 1;
        if self.tried > TRIED_MAX {
            return;
        }
        let (executor, newest) = (state.executor(), Timestamp::last_at(state.evaluated()));
        let mut with_marks = transaction.clone();
        with_marks.call.arguments = marked(&transaction.call.arguments);
        for is_blank in [false, true] {
            let writes = |transaction, has_marks| {
                let view = Seen {
                    view: &executor.view(newest),
                    is_blank,
                    has_marks,
                };
                executor
                    .registry()
                    .evaluate(transaction, at, &view)
                    .map(|effects| effects.writes)
                    .unwrap_or_default()
            };
            let shaped = writes(&with_marks, true);
            let _shapeless = Dialect::Shapeless.enter();
            for (key, value) in writes(&transaction, false).into_iter().filter(|(key, _)| is_plain(key)) {
                if let (Some(value), Some(Some(shaped))) = (value, shaped.get(&key)) {
                    let added = shaped.as_bytes().strip_prefix(value.as_bytes()).map(<[u8]>::len);
                    self.writes_typed |= added == Some(2);
                    self.writes_bytes |= added == Some(0) && !value.as_bytes().is_empty();
                }
            }
        }
    }
}

/// What a thunk sees while it is tried out.
struct Seen<'a> {
    view: &'a dyn View,
    is_blank: bool,
    has_marks: bool,
}

impl Seen<'_> {
    fn shown(&self, found: Versioned) -> Option<Versioned> {
        let value = if self.has_marks {
            marked(&found.value)
        } else {
            found.value
        };
        (!self.is_blank).then_some(Versioned { value, ..found })
    }
}

impl View for Seen<'_> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.shown(self.view.get(key)?)
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let found = self.view.scan(range, portion, direction).into_iter();
        found
            .filter_map(|(key, found)| Some((key, self.shown(found)?)))
            .collect()
    }
}

/// A value without bytes has no shape in any format.
fn marked(value: &Value) -> Value {
    if value.as_bytes().is_empty() {
        value.clone()
    } else {
        marked_as_first_format(value)
    }
}

/// Writes the newest rows and the outcomes of `state` as the versions of a new replica in `folder`.
pub(in super::super) fn copy_marked(
    state: &DiskState,
    folder: &Path,
    is_typed: impl Fn(&Key, Timestamp) -> bool,
) -> Result<(), StoreError> {
    let (from, bound) = (state.executor().versions(), state.evaluated());
    let disk = Arc::new(folder_when_free(folder)?);
    let mut to = DiskVersions::open(disk, "versions-a", StateOptions::default().cache_bytes)?;
    let flush = |to: &mut DiskVersions, outcomes: Vec<Settled>, standing: Standing| {
        let flush = to.begin_flush(outcomes, standing);
        to.end_flush(flush.write()).map(drop)
    };
    let flow = |written: &Result<(), StoreError>| {
        if written.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    let (mut written, mut outcomes) = (Ok(()), Vec::new());
    to.collect(bound);
    from.history(bound, None, &mut |key, at, value| {
        to.put(
            key.clone(),
            at,
            value.map(|value| {
                if is_typed(key, at) {
                    marked(value)
                } else {
                    value.clone()
                }
            }),
        );
        if to.unflushed_bytes() >= FLUSH_BYTES {
            written = flush(&mut to, Vec::new(), Standing::default());
        }
        flow(&written)
    });
    written.clone()?;
    from.settled(None, &mut |id, ended| {
        let outcome = match &ended.outcome {
            Outcome::Committed(output) => Outcome::Committed(marked(output)),
            aborted => aborted.clone(),
        };
        // The arguments of the same transaction have other bytes now.
        outcomes.push(Settled {
            id,
            ended: Ended {
                effective: ended.effective,
                content: Content::UNKNOWN,
                outcome,
            },
        });
        if outcomes.len() >= FLUSH_OUTCOMES {
            written = flush(&mut to, std::mem::take(&mut outcomes), Standing::default());
        }
        flow(&written)
    });
    from.checked(written)??;
    to.set_evaluated(bound);
    flush(&mut to, outcomes, from.standing().clone())
}
