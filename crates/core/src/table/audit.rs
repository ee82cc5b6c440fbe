//! Finds out whether a table's type reads a stored row as it was meant.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changing::Changed;
use super::choice::{CONVERTED_ALREADY, EARLIER_TYPES_MAX, Earlier, ReadAs, RowTypes};
use super::entries::IndexEntries;
use super::input::ParsesRows;
use super::rewriting::{AnyTable, with_exclusions_of};
use super::{Indexing, RowError, Table, TableKey};
use crate::codec::{self, Annexed, DecodeError, Difference, Unknown, has_same_parts, is_same_row};
use crate::key::{Key, Value};
use crate::thunk::{Evaluation, catch};
use crate::transaction::Abort;

pub(super) const REMEDY: &str =
    "give a new field a default, keep an old name as an alias, or convert from the earlier type with `evolved_from`";

/// A row that the type reads.
pub(super) struct Audited {
    /// The row in the present type, with all parts that the type does not know.
    pub(super) rewritten: Value,
    /// Whether a conversion or an alias was needed, so that its writer could not read `rewritten`.
    pub(super) is_one_way: bool,
    /// What the type lacks, in words. Only a type to which the table is rolled back may lack
    /// anything.
    pub(super) lack: Option<String>,
}

/// Why a row keeps a type from being adopted.
pub(super) struct Problem {
    /// This is stored, so it has no words of a decoder or a panic, which may differ among builds.
    pub(super) text: String,
    /// Those words.
    pub(super) cause: Option<String>,
    pub(super) is_unreadable: bool,
}

impl Problem {
    pub(super) fn new(text: String) -> Self {
        Self {
            text,
            cause: None,
            is_unreadable: false,
        }
    }

    pub(super) fn unreadable(cause: &dyn std::fmt::Display) -> Self {
        Self {
            text: "is not of the table's types".to_owned(),
            cause: Some(format!("{cause}; {REMEDY}")),
            is_unreadable: true,
        }
    }

    fn caused(text: &str, cause: &dyn std::fmt::Display) -> Self {
        Self {
            cause: Some(cause.to_string()),
            ..Self::new(text.to_owned())
        }
    }
}

/// The rows of a table, without their types.
pub(super) trait Rows: ParsesRows + Send + Sync {
    fn has_rule(&self) -> bool;
    fn type_name(&self) -> &'static str;
    fn erased(&self) -> AnyTable<'_>;
    fn check_key(&self, row: &Key, value: &Value) -> Result<(), RowError>;
    fn check(&self, row: &Key, value: &Value) -> Result<(), RowError>;
    /// Appends the encoding of the key that a stored row has by its fields. Returns `false` if the
    /// row is not derived, or cannot be read.
    fn encode_own_key(&self, row: &Key, value: &Value, bytes: &mut Vec<u8>) -> bool;
    /// Adds the entries of a stored row; `None` if it cannot be read.
    fn add_entries(&self, row: (&Key, &Value), entries: IndexEntries) -> Option<IndexEntries>;
    /// Gives a row the entries that it should have. Its value becomes `new`, or else its encoding
    /// in the present type.
    fn repair(&self, evaluation: &mut Evaluation<'_>, row: (&Key, &Value), new: Option<Value>) -> Result<(), Abort>;
}

impl<K, V, I> Rows for Table<K, V, I>
where
    K: TableKey,
    V: Serialize + DeserializeOwned,
    I: Indexing<K, V> + Send + Sync,
{
    fn has_rule(&self) -> bool {
        self.has_rule()
    }

    fn add_entries(&self, (row, value): (&Key, &Value), mut entries: IndexEntries) -> Option<IndexEntries> {
        let (key, value) = catch(|| self.decode_row(row, value)).ok()?.ok()?;
        self.add_to(&mut entries, key.borrowed(), &value);
        Some(entries)
    }

    fn erased(&self) -> AnyTable<'_> {
        self.erased()
    }

    fn type_name(&self) -> &'static str {
        std::any::type_name::<V>()
    }

    fn check_key(&self, row: &Key, value: &Value) -> Result<(), RowError> {
        self.check_key_type(value)?;
        self.decode_key(row).map(drop)
    }

    fn check(&self, row: &Key, value: &Value) -> Result<(), RowError> {
        self.decode_row(row, value).map(drop)
    }

    fn encode_own_key(&self, row: &Key, value: &Value, bytes: &mut Vec<u8>) -> bool {
        let (Some(encode), Ok(value)) = (self.encode_own_key, self.decode_value(row, value)) else {
            return false;
        };
        encode(&value, bytes);
        true
    }

    fn repair(
        &self,
        evaluation: &mut Evaluation<'_>,
        (row, value): (&Key, &Value),
        new: Option<Value>,
    ) -> Result<(), Abort> {
        let (key, value) = self.decode_row(row, value)?;
        let new = evaluation.encoded(row, new.map_or_else(|| self.encode_row(&value), Ok))?;
        self.writer(evaluation)
            .repair(evaluation, row, new, self.entries(key.borrowed(), &value))
    }
}

impl AnyTable<'_> {
    /// Whether the table reads this value, and whether it has exactly its present type.
    pub(super) fn reads(&self, value: &Value) -> Result<bool, DecodeError> {
        if codec::is_revised() && self.types.earlier_type_of(value)?.is_some() {
            return Ok(false);
        }
        let (read, _) = self.read(value)?;
        Ok(self.encode_row(&*read).is_ok_and(|present| present == *value))
    }

    /// A row that changes is read so many more `times`, which shows a random default.
    pub(super) fn audit(&self, value: &Value, times: usize) -> Result<Audited, Problem> {
        catch(|| audit(self, value, times))
            .map_err(|panic| Problem::caused("makes its type or a conversion panic", &panic))?
    }

    /// The same for a sample, whose extreme values no conversion gets from level 5 on.
    pub(super) fn audit_sample(&self, sample: &Value) -> Result<Audited, Problem> {
        if !codec::is_revised() {
            return self.audit(sample, 0);
        }
        match catch(|| self.types.earlier_type_of(sample)).map_err(Problem::new)? {
            Err(error) => Err(Problem::unreadable(&error)),
            Ok(Some(older)) => Ok(Audited {
                rewritten: sample.clone(),
                is_one_way: older.version != self.types.version
                    || !catch(|| self.may_have_written(sample)).unwrap_or(false),
                lack: None,
            }),
            Ok(None) => {
                let types = RowTypes {
                    earlier: &[None; EARLIER_TYPES_MAX],
                    ..self.types
                };
                AnyTable { types, ..*self }.audit(sample, 0)
            }
        }
    }

    /// The outline of the earlier type from which a row would be converted.
    pub(super) fn converts(&self, value: &Value) -> Option<u64> {
        Some(
            catch(|| self.types.earlier_type_of(value))
                .ok()?
                .ok()??
                .row_type
                .outline(),
        )
    }

    /// Fails if a conversion would change a row that the present type has written.
    pub(super) fn check_converted_once(&self, value: &Value, has_present_type: bool) -> Result<(), Problem> {
        let is_converted_again = || {
            let Earlier { row_type, .. } = self.types.earlier_type_of(value).ok()??;
            let own = self.unconverted(value)?;
            let is_own = has_present_type && has_same_parts(value, &own)
                || row_type.reads_variant_as_text(value) && !self.types.own.reads_variant_as_text(value);
            let converted = || self.encode_unchecked(&*self.read(value).ok()?.0).ok();
            Some(is_own && catch(converted) != Ok(Some(own)))
        };
        match codec::is_revised() && self.types.has_earlier() && catch(is_converted_again) == Ok(Some(true)) {
            true => Err(Problem::new(CONVERTED_ALREADY.to_owned())),
            false => Ok(()),
        }
    }

    /// A row as the table's own type reads and writes it.
    fn unconverted(&self, row: &Value) -> Option<Value> {
        self.reencoded(row, ReadAs::Own(Unknown::Refuse))
    }

    fn may_have_written(&self, row: &Value) -> bool {
        self.unconverted(row).is_some_and(|own| has_same_parts(row, &own))
    }
}

/// Fails for a row that the type reads without a conversion, although a look-alike has written it.
fn check_writer(types: &RowTypes<'_>, [stored, rewritten]: [&Value; 2]) -> Result<(), Problem> {
    let Some((before, after)) = Annexed::of(stored.as_bytes()).zip(Annexed::of(rewritten.as_bytes())) else {
        return Ok(());
    };
    let own = types.own;
    if before.exclusions().is_some() && (own.is_excluded_by(stored) || own.reads_variant_as_text(stored)) {
        let text = "was converted from this type, which would misread it; keep the later type, or convert back with `evolved_from`";
        return Err(Problem::new(text.to_owned()));
    }
    // The number of fields, which decides for a row without details, does not tell look-alikes
    // apart.
    if before.version().is_none()
        && after.exclusions().is_some()
        && !has_same_parts(stored, rewritten)
        && types.best_earlier(stored, 1).is_some()
    {
        let text = "is a row of 0.2.0 that looks like an earlier type too; wait for `table_ready` with the previous definition first";
        return Err(Problem::new(text.to_owned()));
    }
    Ok(())
}

fn audit(table: &AnyTable<'_>, stored: &Value, times: usize) -> Result<Audited, Problem> {
    let unwritable = |error| Problem::caused("cannot be written as the table's type", &error);
    let read = || {
        let (value, chosen) = table.read(stored).map_err(|error| Problem::unreadable(&error))?;
        Ok::<_, Problem>((table.encode_row(&*value).map_err(unwritable)?, value, chosen))
    };
    let (rewritten, value, chosen) = read()?;
    if is_same_row(stored, &rewritten) {
        return Ok(Audited {
            rewritten,
            is_one_way: false,
            lack: None,
        });
    }
    for _ in 0..times {
        if read()?.0 != rewritten {
            return Err(Problem::new("reads differently each time; a default or a conversion must use neither randomness nor a clock, so set such a field in a migration".to_owned()));
        }
    }
    let version = Annexed::of(stored.as_bytes()).map(|annexed| annexed.version().unwrap_or(1));
    if let Some((_, fit)) = version
        .filter(|version| chosen.is_converted() && *version == table.types.version)
        .and_then(|version| table.types.best_earlier(stored, version))
        && let Some(field) = fit.ignored.first()
    {
        let loss = if codec::is_revised() { ", which drops it" } else { "" };
        return Err(Problem::new(format!(
            "has the field `{}`, which the earlier type lacks; add it there, or {}{loss}",
            field.escape_debug(),
            table.ask_for_version()
        )));
    }
    if chosen.is_converted() {
        return Ok(Audited {
            rewritten,
            is_one_way: true,
            lack: None,
        });
    }
    check_writer(&table.types, [stored, &rewritten])?;
    let (merged, difference) = match Difference::without_loss(stored, &rewritten) {
        Some(difference) => (None, difference),
        None => table.carry(stored, &*value, None).map_err(unwritable)?,
    };
    let Difference {
        unknown,
        misread,
        is_renamed,
        is_narrowed,
    } = difference;
    let lacks = |part: String| format!("has {part}, which the type lacks; {REMEDY}");
    match misread {
        Some(part) => Err(Problem::new(lacks(part))),
        None => Ok(Audited {
            rewritten: merged
                .map(|merged| with_exclusions_of(&rewritten, merged))
                .unwrap_or(rewritten),
            is_one_way: is_renamed,
            lack: unknown.or(is_narrowed.then(|| "wider integers".to_owned())).map(lacks),
        }),
    }
}
