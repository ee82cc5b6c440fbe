//! Which of a table's types reads a stored row. None of this is compiled for each table.

use super::row_type::RowType;
use super::{KeyType, RowError};
use crate::codec::{self, Annexed, DecodeError, Dialect, Fit, Survey, Unknown};
use crate::key::{Key, Value};

/// How many earlier types of its values a table can read.
pub(super) const EARLIER_TYPES_MAX: usize = 8;

pub(super) const CONVERTED_ALREADY: &str = "is not of the earlier type, and would be converted a second time; go back \
    to the previous definition, or convert from an exact copy of the type that wrote it";

/// An earlier type of a table's values.
#[derive(Clone, Copy)]
pub(super) struct Earlier {
    /// How many of the table's types are older still.
    pub(super) number: u8,
    /// The version of the rows to which it applies.
    pub(super) version: u32,
    /// Reads a row without converting it, since a conversion need not expect the rows of other
    /// types.
    pub(super) row_type: &'static RowType,
}

/// The types of a table's keys and rows.
#[derive(Clone, Copy)]
pub(super) struct RowTypes<'t> {
    pub(super) table: &'static str,
    pub(super) key_type: fn(&mut Vec<u8>),
    pub(super) version: u32,
    pub(super) own: &'static RowType,
    /// The latest first.
    pub(super) earlier: &'t [Option<Earlier>; EARLIER_TYPES_MAX],
}

/// One way to get a value of the table's type from a row.
#[derive(Clone, Copy)]
pub(super) enum ReadAs {
    Own(Unknown),
    /// As the earlier type with this [number](Earlier::number), which is then converted.
    Earlier(u8),
}

/// Decodes a row in one way, and shows its survey to a predicate. If that holds, the value is kept
/// in place of the one before. The caller has the value's type, so it holds the value.
pub(super) type Attempt<'a> = &'a mut dyn FnMut(ReadAs, &mut dyn FnMut(&Survey) -> bool) -> Result<(), DecodeError>;

/// How the value that was kept last was read.
#[derive(Clone, Copy)]
pub struct Chosen {
    pub(super) earlier: Option<Earlier>,
    /// Whether the type is known to have skipped a stored field.
    pub is_partial: bool,
}

impl Chosen {
    fn whole(earlier: Option<&Earlier>) -> Self {
        Self {
            earlier: earlier.copied(),
            is_partial: false,
        }
    }

    pub(super) fn is_converted(self) -> bool {
        self.earlier.is_some()
    }
}

impl RowTypes<'_> {
    pub(super) fn has_earlier(&self) -> bool {
        self.earlier[0].is_some()
    }

    /// Like [`read`](Self::read), for the row at `key`, whose key type must be the table's.
    pub(super) fn read_row(&self, key: &Key, row: &Value, attempt: Attempt<'_>) -> Result<Chosen, RowError> {
        super::check_key_type(self.table, self.key_type, row)?;
        self.read(row, attempt).map_err(|error| {
            let error = match Annexed::of(row.as_bytes()) {
                Some(annexed) => DecodeError::Row {
                    row: KeyType(annexed.key_type).show(key),
                    error: Box::new(error),
                },
                None => error,
            };
            RowError::Value {
                table: self.table,
                key: key.clone(),
                error,
            }
        })
    }

    /// Reads a value as the table's type, or as an earlier one.
    pub(super) fn read(&self, row: &Value, attempt: Attempt<'_>) -> Result<Chosen, DecodeError> {
        let stamp = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.version());
        if stamp.is_none() && self.version == 1 {
            return self.by_count(row, attempt).map(Chosen::whole);
        }
        if stamp == Some(self.version) && !self.has_earlier() {
            return self.read_as_own(row, attempt);
        }
        match self.by_fit(row, stamp.unwrap_or(1))? {
            Some(older) => attempt(ReadAs::Earlier(older.number), &mut |_| true).map(|()| Chosen::whole(Some(older))),
            None => self.read_as_own(row, attempt),
        }
    }

    /// Reads a row without a conversion, past the fields that a later program has added.
    fn read_as_own(&self, row: &Value, attempt: Attempt<'_>) -> Result<Chosen, DecodeError> {
        let Err(error) = attempt(ReadAs::Own(Unknown::Refuse), &mut |_| true) else {
            return Ok(Chosen::whole(None));
        };
        let mut is_partial = false;
        let surveyed = attempt(ReadAs::Own(Unknown::Survey), &mut |survey| {
            is_partial = !survey.looks_renamed(row, &|row| self.own.read(row));
            is_partial
        });
        match surveyed {
            Ok(()) if is_partial => Ok(Chosen {
                earlier: None,
                is_partial,
            }),
            _ => Err(error),
        }
    }

    /// The earlier type from which [`read`](Self::read) would convert a row. No conversion runs.
    pub(super) fn earlier_type_of(&self, row: &Value) -> Result<Option<&Earlier>, DecodeError> {
        let stamp = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.version());
        let survey = |row_type: &RowType| (row_type.survey)(row, Unknown::Refuse);
        if stamp.is_none() && self.version == 1 {
            return self.by_count(row, &mut |read_as, is_kept| {
                is_kept(&survey(self.row_type(read_as))?);
                Ok(())
            });
        }
        let older = self.by_fit(row, stamp.unwrap_or(1))?;
        older.map(|older| survey(older.row_type).map(|_| older)).transpose()
    }

    fn row_type(&self, read_as: ReadAs) -> &'static RowType {
        let ReadAs::Earlier(number) = read_as else {
            return self.own;
        };
        let older = self.earlier.iter().flatten().find(|older| older.number == number);
        older.expect("the number is that of an earlier type").row_type
    }

    /// The rule for rows with details, and for those of other versions.
    fn by_fit(&self, row: &Value, version: u32) -> Result<Option<&Earlier>, DecodeError> {
        let best = || self.best_earlier(row, version).map(|(older, _)| older);
        if version == self.version {
            return Ok(best());
        }
        let mut earlier = self
            .of_version(version)
            .filter(|older| !older.row_type.is_excluded_by(row));
        let reason = match (earlier.next(), earlier.next()) {
            (only @ Some(_), None) => return Ok(only),
            (latest @ Some(_), _) => return Ok(best().or(latest)),
            _ if self.of_version(version).next().is_some() => format!("the row {CONVERTED_ALREADY}"),
            _ => format!(
                "the row has version {version}, and the table has version {} and no `evolved_from_version({version})`",
                self.version
            ),
        };
        let expected = self.own.name();
        Err(DecodeError::Malformed { expected, reason })
    }

    /// The earlier types of a version, the latest first.
    fn of_version(&self, version: u32) -> impl Iterator<Item = &Earlier> {
        self.earlier
            .iter()
            .map_while(Option::as_ref)
            .filter(move |older| older.version == version)
    }

    /// The earlier type that a row fits best, unless the table's own fits better. Of types that fit
    /// alike the oldest is right, because the rows of later ones were read back in this way.
    pub(super) fn best_earlier(&self, row: &Value, version: u32) -> Option<(&Earlier, Fit)> {
        let own = self.own;
        let best_of = |is_eligible: &dyn Fn(&RowType) -> bool| {
            let fits = self
                .of_version(version)
                .filter(|older| !older.row_type.is_excluded_by(row) && is_eligible(older.row_type))
                .filter_map(|older| Some((older, older.row_type.fit(row)?)));
            let best = fits.reduce(|best, next| if next.1.is_as_good_as(&best.1) { next } else { best })?;
            let own = (version == self.version).then(|| own.fit(row)).flatten();
            own.is_none_or(|own| best.1.is_as_good_as(&own)).then_some(best)
        };
        let best = best_of(&|_| true)?;
        if !codec::is_revised() || !best.0.row_type.reads_variant_as_text(row) {
            return Some(best);
        }
        let is_own = version == self.version && own.read(row).is_ok() && !own.reads_variant_as_text(row);
        best_of(&|row_type| !row_type.reads_variant_as_text(row)).or((!is_own).then_some(best))
    }

    /// The rule for rows without details: the latest type with as many fields as the row, or else
    /// the latest one that can read it. Returns that type, unless it is the table's own.
    fn by_count(&self, row: &Value, attempt: Attempt<'_>) -> Result<Option<&Earlier>, DecodeError> {
        let mut is_even = false;
        let own = attempt(ReadAs::Own(Unknown::Refuse), &mut |survey| {
            is_even = !survey.is_uneven;
            true
        });
        let mut found = own.map(|()| None);
        // Level 2 keeps only the latest of the earlier types.
        let knows_all = || Dialect::spoken() == Dialect::Current || Annexed::of(row.as_bytes()).is_some();
        for (age, older) in self.of_version(1).enumerate() {
            if is_even || age > 0 && !knows_all() {
                break;
            }
            if found.is_ok() && codec::is_revised() && older.row_type.reads_variant_as_text(row) {
                continue;
            }
            // A type that cannot read the row is passed over.
            let _ = attempt(ReadAs::Earlier(older.number), &mut |survey| {
                is_even = !survey.is_uneven;
                let is_better = is_even || found.is_err();
                if is_better {
                    found = Ok(Some(older));
                }
                is_better
            });
        }
        found
    }
}
