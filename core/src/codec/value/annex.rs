//! The annex: what follows the value of a table's row, so that the row explains itself.
//!
//! The value before it has the plain encoding, which is all that a client of the release before can
//! read. A node cuts the annex off for those. See `docs/internals/storage.md#rows`.
//!
//! ```text
//! plain value | flags | key type | expiry? | links? | description | length of the annex | marker
//! ```

use crate::key::{Key, Value};
use crate::time::Hlc;

/// Ends an annex. It is long enough not to end a value by chance.
const MARKER: [u8; 8] = *b"\xffrow:v1\xff";

const EXPIRES: u8 = 1;
const HAS_LINKS: u8 = 2;

/// In place of the length, says that the length is in the four bytes before.
const LONG: u8 = u8::MAX;

/// The parts of a stored value that has an annex.
#[derive(Clone, Copy, Debug)]
pub struct Annexed<'a> {
    /// The value in the plain encoding.
    pub plain: &'a [u8],
    /// The [description](crate::table::TableKey::describe) of the type of its key.
    pub key_type: &'a [u8],
    /// From when on no reader sees it.
    pub expiry: Option<Hlc>,
    links: &'a [u8],
    pub(super) description: &'a [u8],
}

impl<'a> Annexed<'a> {
    /// Returns `None` for a value without an annex.
    #[inline]
    pub fn of(value: &'a [u8]) -> Option<Self> {
        Self::parse(value.strip_suffix(&MARKER)?)
    }

    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = match bytes.split_last()? {
            (&LONG, rest) => {
                let (rest, length) = rest.split_last_chunk()?;
                (u32::from_le_bytes(*length) as usize, rest)
            }
            (length, rest) => (usize::from(*length), rest),
        };
        let (plain, annex) = rest.split_at(rest.len().checked_sub(length)?);
        let (flags, mut rest) = annex.split_first()?;
        let key_type = take_counted(&mut rest)?;
        let mut expiry = None;
        if flags & EXPIRES != 0 {
            let (bits, behind) = rest.split_first_chunk()?;
            (expiry, rest) = (Some(Hlc::from_bits(u64::from_le_bytes(*bits))), behind);
        }
        let links = if flags & HAS_LINKS != 0 {
            take_counted(&mut rest)?
        } else {
            &[]
        };
        Some(Self {
            plain,
            key_type,
            expiry,
            links,
            description: rest,
        })
    }

    pub(super) fn new(plain: &'a [u8], key_type: &'a [u8], description: &'a [u8]) -> Self {
        Self {
            plain,
            key_type,
            expiry: None,
            links: &[],
            description,
        }
    }

    /// For a row the keys of its index entries, and for an index entry the key of its row.
    pub fn links(&self) -> impl Iterator<Item = Key> + use<'a> {
        let mut rest = self.links;
        std::iter::from_fn(move || take_counted(&mut rest).map(Key::new))
    }

    /// The same value with this expiry and these links.
    pub(crate) fn with(self, expiry: Option<Hlc>, links: &[Key]) -> Value {
        let mut bytes = Vec::new();
        links.iter().for_each(|link| push_counted(&mut bytes, link.as_bytes()));
        let links = &bytes;
        Annexed { expiry, links, ..self }.to_value()
    }

    pub(super) fn to_value(self) -> Value {
        let parts = [self.plain, self.key_type, self.links, self.description];
        let mut bytes = Vec::with_capacity(parts.map(<[u8]>::len).iter().sum::<usize>() + 32);
        bytes.extend(self.plain);
        bytes.push(self.expiry.map_or(0, |_| EXPIRES) | if self.links.is_empty() { 0 } else { HAS_LINKS });
        push_counted(&mut bytes, self.key_type);
        bytes.extend(self.expiry.iter().flat_map(|expiry| expiry.bits().to_le_bytes()));
        if !self.links.is_empty() {
            push_counted(&mut bytes, self.links);
        }
        bytes.extend(self.description);
        let length = bytes.len() - self.plain.len();
        match u8::try_from(length) {
            Ok(length) if length != LONG => bytes.push(length),
            _ => bytes.extend((length as u32).to_le_bytes().into_iter().chain([LONG])),
        }
        bytes.extend(MARKER);
        Value::new(bytes)
    }
}

/// The bytes of a value without its annex, if it has one.
pub fn without_annex(value: &[u8]) -> &[u8] {
    Annexed::of(value).map_or(value, |annexed| annexed.plain)
}

/// From when on no reader sees a stored value.
#[inline]
pub fn expiry_of(value: &Value) -> Option<Hlc> {
    Annexed::of(value.as_bytes())?.expiry
}

/// Whether no reader sees a stored value at `now`.
#[inline]
pub fn has_expired(value: &Value, now: Hlc) -> bool {
    expiry_of(value).is_some_and(|expiry| expiry <= now)
}

/// Whether a value with an annex may lie somewhere in these bytes.
pub(crate) fn holds_annex(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, &MARKER).is_some()
}

/// Appends a number, seven bits to a byte, the lowest first.
pub(super) fn push_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let length = bytes.iter().take(4).position(|byte| *byte < 0x80)? + 1;
    let digits = bytes.split_off(..length)?.iter().rev();
    Some(digits.fold(0, |number, digit| number << 7 | usize::from(digit & 0x7F)))
}

fn push_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    push_number(out, bytes.len());
    out.extend(bytes);
}

fn take_counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(bytes)?;
    bytes.split_off(..length)
}
