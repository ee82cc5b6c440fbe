//! A row that has passed its read-back, and may still get an expiry and links.

use super::super::EncodeError;
use super::annex::{Annexed, append_annex, push_links};
use super::parsed::Draft;
use super::scalar::Fields;
use super::shortcuts::takes_shortcuts;
use crate::key::Value;
use crate::limits::VALUE_BYTES_MAX;
use crate::time::Hlc;

/// Appends the [description](crate::table::TableKey::describe) of the type of a row's key.
pub(crate) type DescribeKey<'k> = &'k dyn Fn(&mut Vec<u8>);

pub(crate) struct NewRow<'k> {
    form: Form<'k>,
    /// See [`Survey::is_opaque`](super::named::Survey::is_opaque).
    is_opaque: bool,
}

enum Form<'k> {
    /// The annex is assembled once, when the links are known.
    Drafted(Draft, DescribeKey<'k>),
    Stored(Value),
}

impl From<Value> for NewRow<'_> {
    #[inline]
    fn from(value: Value) -> Self {
        Self {
            form: Form::Stored(value),
            is_opaque: false,
        }
    }
}

impl<'k> NewRow<'k> {
    /// Fails if the row is too large even without links.
    #[inline]
    pub(super) fn of(draft: Draft, key_type: DescribeKey<'k>, is_opaque: bool) -> Result<Self, EncodeError> {
        let writer = &*draft.writer;
        let bytes = writer.written.len() + writer.description.bytes.len() + writer.details.len();
        let form = Form::Drafted(draft, key_type);
        let row = Self { form, is_opaque };
        match bytes < VALUE_BYTES_MAX / 2 && takes_shortcuts() {
            true => Ok(row),
            false => row.try_map(|value| check_size(value.as_bytes().len()).map(|()| value)),
        }
    }

    /// Replaces the stored form of the row.
    pub(crate) fn try_map(self, map: impl FnOnce(Value) -> Result<Value, EncodeError>) -> Result<Self, EncodeError> {
        Ok(Self {
            is_opaque: self.is_opaque,
            form: Form::Stored(map(self.into_value())?),
        })
    }

    #[inline]
    pub(crate) fn has_annex(&self) -> bool {
        match &self.form {
            Form::Drafted(..) => true,
            Form::Stored(value) => Annexed::of(value.as_bytes()).is_some(),
        }
    }

    /// Returns `None` for a row without an annex.
    #[inline]
    pub(crate) fn fields(&self) -> Option<Fields<'_>> {
        match &self.form {
            Form::Drafted(Draft { writer }, _) => Some(Fields {
                plain: writer.written.bytes(),
                description: &writer.description.bytes,
            }),
            Form::Stored(value) => Some(Annexed::of(value.as_bytes())?.fields()),
        }
    }

    /// The same for a row that has no stored form yet, and so has no flags or links.
    #[inline]
    pub(crate) fn drafted_fields(&self) -> Option<Fields<'_>> {
        match &self.form {
            Form::Drafted(..) => self.fields(),
            Form::Stored(_) => None,
        }
    }

    /// Whether `stored` may have parts that the type of this row does not know.
    pub(crate) fn may_lack_parts_of(&self, stored: &Annexed<'_>) -> bool {
        self.is_opaque
            || !match &self.form {
                Form::Drafted(Draft { writer }, _) => {
                    stored.is_described_as(&writer.description.bytes, &writer.details)
                }
                Form::Stored(value) => Annexed::of(value.as_bytes()).is_some_and(|own| own.looks_like(stored)),
            }
    }

    pub(crate) fn into_value(self) -> Value {
        match self.form {
            Form::Drafted(..) => self.linked(None, [].into_iter()),
            Form::Stored(value) => value,
        }
    }

    /// Lends a buffer with the bytes of [`into_value`](Self::into_value), to which more may be
    /// appended.
    #[inline]
    pub(crate) fn with_bytes<T>(self, work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let (mut form, mut copy) = (self.form, Vec::new());
        let bytes = match &mut form {
            Form::Drafted(draft, key_type) => {
                let writer = &mut *draft.writer;
                let (bytes, details) = (writer.written.bytes_mut(), &writer.details);
                let details = |bytes: &mut Vec<u8>| bytes.extend_from_slice(details);
                append_annex(bytes, *key_type, None, details, &writer.description.bytes);
                bytes
            }
            Form::Stored(value) => {
                copy.extend_from_slice(value.as_bytes());
                &mut copy
            }
        };
        work(bytes)
    }

    /// The stored form with this expiry and these links, if it has an annex to hold them.
    pub(crate) fn linked<'l>(self, expiry: Option<Hlc>, links: impl Iterator<Item = &'l [u8]>) -> Value {
        match self.form {
            Form::Drafted(mut draft, key_type) => {
                let writer = &mut *draft.writer;
                let (bytes, details) = (writer.written.bytes_mut(), &writer.details);
                let links = |bytes: &mut Vec<u8>| {
                    push_links(bytes, links);
                    bytes.extend_from_slice(details);
                };
                append_annex(bytes, key_type, expiry, links, &writer.description.bytes);
                Value::new(bytes)
            }
            Form::Stored(value) => {
                let mut links = links.peekable();
                let changes = |row: &Annexed<'_>| links.peek().is_some() || row.has_links() || row.expiry != expiry;
                match Annexed::of(value.as_bytes()).filter(changes) {
                    Some(annexed) => annexed.linked(expiry, links),
                    None => value,
                }
            }
        }
    }
}

#[inline]
pub(crate) fn check_size(bytes: usize) -> Result<(), EncodeError> {
    let limit = VALUE_BYTES_MAX;
    if bytes > limit {
        Err(EncodeError::Oversized { bytes, limit })
    } else {
        Ok(())
    }
}
