//! Makes a capture by evaluating a record once more.

use super::captured::{Capture, CapturedProgram};
use super::inputs::{Inputs, Recorder};
use crate::codec::encoded_len;
use crate::groups::GroupMap;
use crate::id::GroupId;
use crate::key::{Key, TABLES_PREFIX, Value};
use crate::limits::CAPTURE_BYTES_MAX;
use crate::table::catalog::TABLES;
use crate::table::name_in;
use crate::thunk::{Effects, Portion, Registry, Reservations, View, protected};
use crate::time::Timestamp;
use crate::transaction::{Outcome, Transaction, Versioned};

/// The descriptions of all tables go into a capture if they take no more than this, and otherwise
/// only those of the tables that the call has touched.
const TABLES_BYTES_MAX: usize = 64 << 10;

/// A record that a replica has evaluated.
pub struct Original<'a> {
    pub transaction: &'a Transaction,
    pub timestamp: Timestamp,
    pub outcome: &'a Outcome,
    /// The replica's group, and the map of the record's time; `None` without groups.
    pub group: Option<(GroupId, &'a GroupMap)>,
    /// The replica's own state just below the record, and with the record applied.
    pub before: &'a dyn View,
    pub after: &'a dyn View,
}

impl Original<'_> {
    /// Whether this is a row that the replica stores.
    fn holds(&self, key: &Key) -> bool {
        !key.is_system() && self.group.is_none_or(|(group, map)| map.owner(key) == group)
    }

    /// Whether another run has given the same effects, as far as this replica can tell: it keeps no
    /// list of the first run's writes, so it can only look up those of the second.
    fn is_repeated_by(&self, effects: &Effects) -> bool {
        let is_stored = |(key, value): (&Key, &Option<Value>)| {
            let timestamp = self.timestamp;
            !self.holds(key) || self.after.get(key) == value.clone().map(|value| Versioned { timestamp, value })
        };
        effects.outcome == *self.outcome && effects.writes.iter().all(is_stored)
    }
}

#[doc(hidden)]
impl Capture {
    /// Evaluates a record again over `view`, which shows what its thunk saw. The error says in
    /// words why there is no capture.
    pub fn make(registry: &Registry, original: &Original<'_>, view: &dyn View) -> Result<Self, String> {
        let mut transaction = original.transaction.clone();
        // One run is enough, also under a debugger.
        transaction.header.repetitions = 0;
        let recorder = Recorder::of(view);
        let effects = registry.evaluate_tentatively(&transaction, original.timestamp, &recorder);
        let effects = effects.map_err(|unknown| unknown.to_string())?;
        let too_large = || format!("it has touched more than the {CAPTURE_BYTES_MAX} bytes that a capture may hold");
        if recorder.is_full() {
            return Err(too_large());
        }
        if view.is_abandoned() {
            return Err(
                "its thunk asks for rows of other groups that it did not get the first time, so it has met a limit or is \
                 not deterministic"
                    .to_owned(),
            );
        }
        let read = recorder.read.take().in_order();

        // A fix usually goes on where the thunk has stopped, and writes. That needs the
        // reservations, the catalog and the declared keys, whether or not this run has come to
        // them.
        for key in transaction.footprint.named() {
            recorder.get(key);
        }
        if original.group.is_none() {
            recorder.get(&Reservations::key());
        }
        let mut inputs = recorder.inputs.take();
        for key in effects.writes.keys() {
            if original.holds(key) && inputs.rows.get(key).is_none() {
                inputs.rows.add_key(key.clone(), original.before.get(key));
            }
        }
        let touched = read.keys().chain(effects.writes.keys());
        add_catalog(&mut inputs, view, touched);

        let call = &transaction.call;
        let program = CapturedProgram {
            signature: registry.signature(&call.thunk).flatten(),
            arguments_by_name: registry.by_name(&call.thunk, &call.arguments),
            output_by_name: match original.outcome {
                Outcome::Committed(output) => registry.output_by_name(&call.thunk, output),
                Outcome::Aborted(_) => None,
            },
            finds_keys: registry.finds_keys(&call.thunk),
            is_sealed: registry.manifest().is_some(),
        };
        let capture = Self {
            is_repeated: original.is_repeated_by(&effects),
            transaction,
            timestamp: original.timestamp,
            program,
            group_map: original.group.iter().flat_map(|(_, map)| map.rows()).collect(),
            inputs,
            read,
            outcome: original.outcome.clone(),
            writes: effects.writes.into(),
        };
        if encoded_len(&capture) > CAPTURE_BYTES_MAX {
            return Err(too_large());
        }
        Ok(capture)
    }
}

fn add_catalog<'a>(inputs: &mut Inputs, view: &dyn View, touched: impl Iterator<Item = &'a Key>) {
    for range in protected::copied_tables() {
        let rows = view.scan_catalog(&range);
        let has_descriptions = range.start().as_bytes() == TABLES_PREFIX;
        if !has_descriptions || rows.iter().map(Portion::bytes_of).sum::<usize>() <= TABLES_BYTES_MAX {
            inputs.catalog.add_range(&range, rows);
        }
    }
    let descriptions = touched.filter_map(|key| name_in(key.as_bytes()).map(|table| TABLES.key(table)));
    for key in descriptions {
        if inputs.catalog_value(&key).is_none() {
            let found = view.catalog(&key);
            inputs.catalog_values.insert(key, found);
        }
    }
}
