//! The annex: what follows the value of a table's row, so that the row explains itself.
//!
//! The value before it has the plain encoding, which is all that a client of the release before can
//! read. A node cuts the annex off for those. See `docs/internals/storage.md#rows`.
//!
//! ```text
//! plain value | flags | key type | expiry? | links, details? | description | length | marker
//! ```

use super::counted::{is_same_name, push_counted, push_counted_with, take_counted};
use super::details::Details;
use super::dialect::is_exact;
use super::scalar::Fields;
use crate::encoding::text_of;
use crate::key::{Key, Value, with_buffer};
use crate::limits::TABLE_NAME_BYTES_MAX;
use crate::time::Hlc;

/// Ends an annex. It is long enough not to end a value by chance.
const MARKER: [u8; 8] = *b"\xffrow:v1\xff";

const EXPIRES: u8 = 1;
const HAS_LINKS: u8 = 2;
/// The rules that the catalog declares yield none of the row's entries.
const LISTS_ALL: u8 = 4;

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
    flags: u8,
    links: &'a [u8],
    pub(super) description: &'a [u8],
}

impl<'a> Annexed<'a> {
    /// Returns `None` for a value without an annex.
    #[inline(always)]
    pub fn of(value: &'a [u8]) -> Option<Self> {
        let (plain, annex) = split(value)?;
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
            flags: *flags,
            links,
            description: rest,
        })
    }

    #[inline]
    pub fn new(plain: &'a [u8], key_type: &'a [u8], description: &'a [u8]) -> Self {
        Self {
            plain,
            key_type,
            expiry: None,
            flags: 0,
            links: &[],
            description,
        }
    }

    /// For a row the index entries and shares of totals that it lists, and for an index entry the
    /// key of its row.
    pub fn links(&self) -> impl Iterator<Item = Key> + use<'a> {
        self.link_bytes().map(Key::new)
    }

    #[inline]
    pub(crate) fn link_bytes(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.links;
        std::iter::from_fn(move || take_counted(&mut rest))
    }

    #[inline]
    pub(crate) fn has_links(&self) -> bool {
        self.link_bytes().next().is_some()
    }

    /// Whether a row has no entries but those that it lists.
    #[inline]
    pub(crate) fn lists_all(&self) -> bool {
        self.flags & LISTS_ALL != 0
    }

    /// The same row, which says that or not.
    pub(crate) fn listing_all(self, lists_all: bool) -> Value {
        let flags = if lists_all { LISTS_ALL } else { 0 };
        Annexed { flags, ..self }.assemble(self.link_bytes(), self.details())
    }

    #[inline]
    pub(crate) fn fields(&self) -> Fields<'a> {
        Fields {
            plain: self.plain,
            description: self.description,
        }
    }

    /// Level 3 knows no details, and no program of that level has a table with a version.
    #[inline(always)]
    pub(super) fn details(&self) -> Option<Details<'a>> {
        Details::behind(self.links).filter(|details| details.version > 1 || is_exact())
    }

    /// The version of the table that wrote it; `None` if it has no details.
    pub(crate) fn version(&self) -> Option<u32> {
        self.details().map(|details| details.version)
    }

    /// See [`Details::exclusions`].
    pub(crate) fn exclusions(&self) -> Option<&'a [[u8; 8]]> {
        self.details()?.exclusions
    }

    /// The same row, which has no links yet, with these exclusions.
    pub(crate) fn excluding(self, exclusions: Option<&[[u8; 8]]>) -> Value {
        self.assemble([], self.details().map(|details| Details { exclusions, ..details }))
    }

    /// Whether a reader that does not see its details cannot decode it.
    pub(crate) fn needs_details(&self) -> bool {
        self.details()
            .is_some_and(|details| details.is_textual || details.is_compact)
    }

    /// A hash of which parts it has, whatever their contents.
    pub(crate) fn hash_of_parts(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.description)
    }

    /// Whether both have the same parts, whatever their contents.
    pub(crate) fn looks_like(&self, other: &Annexed<'_>) -> bool {
        self.description == other.description && (self.links == other.links || self.details() == other.details())
    }

    /// Like [`looks_like`](Self::looks_like), for a row with this description and these encoded
    /// details.
    pub(super) fn is_described_as(&self, description: &[u8], details: &[u8]) -> bool {
        let (mut rest, mut own_details) = (self.links, self.links);
        while take_counted(&mut rest).is_some() {
            own_details = rest;
        }
        let other = Annexed {
            links: details,
            ..*self
        };
        self.description == description && (is_same_name(own_details, details) || self.looks_like(&other))
    }

    /// The same value with this expiry and these links.
    pub fn with<'k>(self, expiry: Option<Hlc>, links: impl IntoIterator<Item = &'k Key>) -> Value {
        self.linked(expiry, links.into_iter().map(Key::as_bytes))
    }

    /// The same for the bytes of the links.
    pub(crate) fn linked<'k>(self, expiry: Option<Hlc>, links: impl IntoIterator<Item = &'k [u8]>) -> Value {
        Annexed { expiry, ..self }.assemble(links, self.details())
    }

    /// The value with these links and details in place of its own.
    pub(super) fn assemble<'k>(self, links: impl IntoIterator<Item = &'k [u8]>, details: Option<Details<'_>>) -> Value {
        with_buffer(|bytes| {
            bytes.extend_from_slice(self.plain);
            let key_type = |bytes: &mut Vec<u8>| bytes.extend_from_slice(self.key_type);
            let links = |bytes: &mut Vec<u8>| {
                push_links(bytes, links);
                details.inspect(|details| details.append_to(bytes));
            };
            append_annex(bytes, key_type, self.expiry, links, self.description);
            bytes[self.plain.len()] |= self.flags & LISTS_ALL;
            Value::new(bytes)
        })
    }
}

/// Appends an annex to a plain value. `links` appends the links and then the details.
#[inline]
pub(super) fn append_annex(
    bytes: &mut Vec<u8>,
    key_type: impl FnOnce(&mut Vec<u8>),
    expiry: Option<Hlc>,
    links: impl FnOnce(&mut Vec<u8>),
    description: &[u8],
) {
    let start = bytes.len();
    bytes.push(expiry.map_or(0, |_| EXPIRES));
    push_counted_with(bytes, key_type);
    expiry.inspect(|expiry| bytes.extend_from_slice(&expiry.bits().to_le_bytes()));
    match push_counted_with(bytes, links) {
        0 => bytes.truncate(bytes.len() - 1),
        _ => bytes[start] |= HAS_LINKS,
    }
    bytes.extend_from_slice(description);
    let length = bytes.len() - start;
    if length >= LONG.into() {
        bytes.extend_from_slice(&(length as u32).to_le_bytes());
    }
    let mut end = [length.min(LONG.into()) as u8; 1 + MARKER.len()];
    end[1..].copy_from_slice(&MARKER);
    bytes.extend_from_slice(&end);
}

/// Like [`append_annex`] for one short link and a description of one tag, as nearly all index
/// entries have. Returns `false`, and appends nothing, if a length would need more than a byte.
#[inline(always)]
pub(super) fn append_short_annex(bytes: &mut Vec<u8>, key_type: fn(&mut Vec<u8>), link: &[u8], tag: u8) -> bool {
    const SHORT_BYTES_MAX: usize = 120;
    let start = bytes.len();
    bytes.extend_from_slice(&[HAS_LINKS, 0]);
    key_type(bytes);
    let described = bytes.len() - start - 2;
    if described.max(link.len()) > SHORT_BYTES_MAX {
        bytes.truncate(start);
        return false;
    }
    bytes[start + 1] = described as u8;
    bytes.extend_from_slice(&[link.len() as u8 + 1, link.len() as u8]);
    bytes.extend_from_slice(link);
    let mut end = [tag; 2 + MARKER.len()];
    end[1] = (described + link.len() + 5) as u8;
    end[2..].copy_from_slice(&MARKER);
    bytes.extend_from_slice(&end);
    true
}

/// Appends the annex of a value that expires, and is no row of any type.
#[inline]
pub(crate) fn append_expiry(bytes: &mut Vec<u8>, expiry: Hlc) {
    append_annex(bytes, |_| {}, Some(expiry), |_| {}, &[]);
}

#[inline(always)]
pub(super) fn push_links<'k>(bytes: &mut Vec<u8>, links: impl IntoIterator<Item = &'k [u8]>) {
    for link in links {
        push_counted(bytes, link);
    }
}

/// The plain value and the annex, without its length and marker.
#[inline(always)]
fn split(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match value.strip_suffix(&MARKER)?.split_last()? {
        (&LONG, rest) => {
            let (rest, length) = rest.split_last_chunk()?;
            (u32::from_le_bytes(*length) as usize, rest)
        }
        (length, rest) => (usize::from(*length), rest),
    };
    Some(rest.split_at(rest.len().checked_sub(length)?))
}

/// Whether a value seems to have an annex and nothing before it.
#[inline]
pub fn is_only_annex(value: &[u8]) -> bool {
    split(value).is_some_and(|(plain, _)| plain.is_empty())
}

/// The bytes of a value without its annex, if it has one.
pub fn without_annex(value: &[u8]) -> &[u8] {
    Annexed::of(value).map_or(value, |annexed| annexed.plain)
}

/// From when on no reader sees a stored value.
#[inline(always)]
pub fn expiry_of(value: &Value) -> Option<Hlc> {
    // Every read asks, and few values expire, so only those are parsed.
    #[inline(never)]
    fn parse(value: &[u8]) -> Option<Hlc> {
        Annexed::of(value)?.expiry
    }

    let (_, annex) = split(value.as_bytes())?;
    (annex.first()? & EXPIRES != 0).then(|| parse(value.as_bytes()))?
}

/// A row of no particular type that expires at this time.
#[cfg(test)]
pub(crate) fn expiring(plain: &[u8], expiry: Hlc) -> Value {
    Annexed::new(plain, &[], &[]).with(Some(expiry), [])
}

/// Whether no reader sees a stored value at `now`.
#[inline(always)]
pub fn has_expired(value: &Value, now: Hlc) -> bool {
    expiry_of(value).is_some_and(|expiry| expiry <= now)
}

/// The name of the table in a key that has the form of a row's key.
pub fn table_in(key: &[u8]) -> Option<&str> {
    let end = key.iter().take(TABLE_NAME_BYTES_MAX + 1).position(|byte| *byte == 0)?;
    let name = &key[..end];
    let is_name = !name.is_empty() && name.iter().all(u8::is_ascii_graphic);
    text_of(name).ok().filter(|_| is_name)
}

/// The annex of a stored value. A raw value has none, whatever bytes it ends with.
#[inline]
pub fn annex_at<'a>(key: &Key, value: &'a Value) -> Option<Annexed<'a>> {
    Annexed::of(value.as_bytes()).filter(|_| table_in(key.as_bytes()).is_some())
}

/// The bytes of a stored value, without its annex if it is a row.
pub fn plain_at<'a>(key: &Key, value: &'a Value) -> &'a [u8] {
    annex_at(key, value).map_or(value.as_bytes(), |annexed| annexed.plain)
}

/// Whether a stored value is a row that no reader sees at `now`.
#[inline(always)]
pub fn is_expired_row(key: &Key, value: &Value, now: Hlc) -> bool {
    has_expired(value, now) && table_in(key.as_bytes()).is_some()
}

/// Whether two rows are the same apart from their links and expiry.
pub fn is_same_row(one: &Value, other: &Value) -> bool {
    match Annexed::of(one.as_bytes()).zip(Annexed::of(other.as_bytes())) {
        Some((one, other)) => one.plain == other.plain && one.looks_like(&other),
        None => one == other,
    }
}

/// Whether one type may have written both rows from one value, at any version and level.
pub(crate) fn has_same_parts(one: &Value, other: &Value) -> bool {
    let both = Annexed::of(one.as_bytes()).zip(Annexed::of(other.as_bytes()));
    both.is_some_and(|(one, other)| {
        let details = one.details().zip(other.details());
        (one.plain, one.description) == (other.plain, other.description)
            && details.is_none_or(|(one, other)| one.widths == other.widths)
    })
}

/// Whether a value with an annex may lie somewhere in these bytes.
pub fn holds_annex(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, &MARKER).is_some()
}
