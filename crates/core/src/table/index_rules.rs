//! What the catalog declares of a table's indexes, so that a write can keep them without the
//! table's code.
//!
//! A row has the entries that it lists, and those that the [`FieldRule`]s yield from its bytes,
//! unless it says that it lists all. Every write compares those rules with the table's code, so a
//! rule that differs from the code only makes rows longer. Only a record of level 7 enters a rule,
//! and from then on it binds the records of every level. Tests: `tests/table/declared.rs`.

use serde::{Deserialize, Serialize};

use super::key::encode_string;
use super::share::{Amount, Share, is_share};
use super::{NAME_END, TableKey, begin};
use crate::codec::{Annexed, Fields, Lent, Reusable, Scalar, Spares};
use crate::key::{KEPT_BYTES_MAX, Key, KeyRange};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IndexRules {
    pub(super) fields: Vec<FieldRule>,
    pub(super) totals: Vec<TotalRule>,
    pub(super) references: Vec<Reference>,
    /// While totals are built: they have the shares of the rows before this key, and no others.
    pub(super) summed_before: Option<Key>,
    /// The tables that may refer to this one. Their own rules say whether they still do, because
    /// dropping a table leaves its name here. Only the copy that writes read has them.
    pub(super) children: Vec<String>,
}

/// An index whose key is these fields in order, and then the row's key unless it is unique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FieldRule {
    pub(super) index: String,
    pub(super) fields: Vec<Field>,
    pub(super) is_unique: bool,
    /// Whether a row with `None` in one of the fields has no entry.
    pub(super) is_sparse: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Field {
    pub(super) name: String,
    /// The [description](TableKey::describe) of its type.
    pub(super) letter: u8,
    pub(super) is_optional: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TotalRule {
    pub(super) name: String,
    pub(super) key_type: Vec<u8>,
    pub(super) is_decimal: bool,
    /// The table that has its entries again, in the order of their sums.
    pub(super) ranks: Option<String>,
    /// `None` if only the table's code knows a row's share.
    pub(super) share: Option<ShareRule>,
}

/// The share of a row that lists none in this total. A build leaves a share unlisted only if the
/// table's code has given exactly this one, and other writes list all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShareRule {
    /// It is unique, so the key has nothing but the fields.
    pub(super) key: FieldRule,
    /// The field with the amount; `None` if each row adds 1.
    pub(super) summed: Option<String>,
}

/// An index on a field that holds the key of a row of `parent`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reference {
    pub(super) index: String,
    pub(super) parent: String,
    pub(super) is_unique: bool,
    pub(super) is_optional: bool,
}

/// The entries that the rules yield from one row.
#[derive(Default)]
pub(super) struct Implied(Option<Lent<ImpliedKeys>>);

#[derive(Default)]
struct ImpliedKeys {
    bytes: Vec<u8>,
    /// Where each key begins and ends, and whether its index is unique.
    keys: Vec<(usize, usize, bool)>,
}

impl IndexRules {
    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.totals.is_empty() && self.references.is_empty() && self.children.is_empty()
    }

    /// Whether this is the name of a total or of its ranks.
    pub(super) fn is_total(&self, index: &str) -> bool {
        self.totals.iter().flat_map(TotalRule::names).any(|name| name == index)
    }

    pub(super) fn field_rule(&self, index: &str) -> Option<&FieldRule> {
        self.fields.iter().find(|rule| rule.index == index)
    }

    /// The entries that the rules yield from these fields of a row.
    pub(super) fn yielded(&self, row: &Key, fields: Fields<'_>) -> Implied {
        let mut implied = Implied::default();
        for rule in &self.fields {
            let ImpliedKeys { bytes, keys } = &mut **implied.0.get_or_insert_default();
            let start = bytes.len();
            match rule.append_key(row, fields, bytes) {
                Some(true) => keys.push((start, bytes.len(), rule.is_unique)),
                _ => bytes.truncate(start),
            }
        }
        implied
    }

    /// The entries that a stored row has without listing them.
    pub(super) fn implied(&self, row: &Key, annex: &Annexed<'_>) -> Implied {
        match annex.lists_all() {
            true => Implied::default(),
            false => self.yielded(row, annex.fields()),
        }
    }

    /// The keys of all entries of a stored row, those that it lists first. It may lack an entry of
    /// an index that is not ready, and another row may then hold a unique one.
    pub(crate) fn entries_of(&self, row: &Key, annex: &Annexed<'_>) -> Vec<Key> {
        let mut keys = Vec::new();
        let Ok(()) = self.visit_entries(row, annex, |key| {
            keys.push(Key::new(key));
            Ok::<_, std::convert::Infallible>(())
        });
        keys
    }

    /// Visits the bytes of those keys, until a visit fails.
    #[inline]
    pub(super) fn visit_entries<E>(
        &self,
        row: &Key,
        annex: &Annexed<'_>,
        mut visit: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        for link in annex.link_bytes().filter(|link| !is_share(link)) {
            visit(link)?;
        }
        for (key, _) in self.implied(row, annex).iter() {
            if annex.link_bytes().all(|link| link != key) {
                visit(key)?;
            }
        }
        Ok(())
    }
}

impl FieldRule {
    /// Appends the key of a row's entry, and returns whether it has one. Returns `None` if only the
    /// table's code can tell. What was appended means nothing unless there is an entry.
    pub(super) fn append_key(&self, row: &Key, fields: Fields<'_>, out: &mut Vec<u8>) -> Option<bool> {
        begin(&self.index, out);
        for field in &self.fields {
            match fields.get(field.name.as_bytes())? {
                Scalar::None if !field.is_optional => return None,
                Scalar::None if self.is_sparse => return Some(false),
                Scalar::None => out.push(0),
                value => {
                    if field.is_optional {
                        out.push(1);
                    }
                    append_component(field.letter, value, out)?;
                }
            }
        }
        if !self.is_unique {
            out.extend_from_slice(without_name(row));
        }
        Some(true)
    }
}

impl Field {
    /// Takes the type of a field from the front of a key's description, if a rule can yield it.
    pub(super) fn take(name: &str, described: &mut &[u8]) -> Option<Self> {
        let (letter, is_optional, rest) = match *described {
            [b'[', letter, b']', rest @ ..] => (*letter, true, rest),
            [letter, rest @ ..] => (*letter, false, rest),
            [] => return None,
        };
        *described = rest;
        let field = Self {
            name: name.to_owned(),
            letter,
            is_optional,
        };
        b"BHIQObhiqofd!sy".contains(&letter).then_some(field)
    }
}

/// Returns `None` if a key of this type cannot hold the value.
#[inline]
pub(super) fn append_component(letter: u8, value: Scalar<'_>, out: &mut Vec<u8>) -> Option<()> {
    fn integer<K>(value: Scalar<'_>, out: &mut Vec<u8>) -> Option<()>
    where
        K: TableKey + TryFrom<u128> + TryFrom<i128>,
    {
        let number = match value {
            Scalar::Unsigned(number) => K::try_from(number).ok()?,
            Scalar::Signed(number) => K::try_from(number).ok()?,
            _ => return None,
        };
        K::encode(number.borrowed(), out);
        Some(())
    }
    match (letter, value) {
        (b's', Scalar::Text(bytes)) | (b'y', Scalar::Bytes(bytes)) => encode_string(bytes, out),
        (b'!', Scalar::Bool(truth)) => bool::encode(truth, out),
        (b'f', Scalar::Float32(number)) => f32::encode(number, out),
        (b'd', Scalar::Float64(number)) => f64::encode(number, out),
        (b'B', _) => integer::<u8>(value, out)?,
        (b'H', _) => integer::<u16>(value, out)?,
        (b'I', _) => integer::<u32>(value, out)?,
        (b'Q', _) => integer::<u64>(value, out)?,
        (b'O', _) => integer::<u128>(value, out)?,
        (b'b', _) => integer::<i8>(value, out)?,
        (b'h', _) => integer::<i16>(value, out)?,
        (b'i', _) => integer::<i32>(value, out)?,
        (b'q', _) => integer::<i64>(value, out)?,
        (b'o', _) => integer::<i128>(value, out)?,
        _ => return None,
    }
    Some(())
}

/// The number in a field. A decimal is stored as its text.
pub(super) fn amount_of(value: Scalar<'_>) -> Option<Amount> {
    let units = match value {
        Scalar::None => 0,
        Scalar::Signed(units) => units,
        Scalar::Unsigned(units) => units.try_into().ok()?,
        Scalar::Text(text) => return Amount::parse(str::from_utf8(text).ok()?),
        _ => return None,
    };
    Some(Amount { units, scale: 0 })
}

/// The encoded components of the key of a row or an entry.
#[inline]
pub(super) fn without_name(key: &Key) -> &[u8] {
    let bytes = key.as_bytes();
    let end = bytes.iter().position(|byte| *byte == NAME_END);
    &bytes[end.map_or(0, |end| end + 1)..]
}

/// The encoded components of `key`, if it belongs to the table or index with this name.
#[inline]
pub(super) fn within<'k>(name: &str, key: &'k [u8]) -> Option<&'k [u8]> {
    key.strip_prefix(name.as_bytes())?.strip_prefix(&[NAME_END])
}

/// The shares that a stored row has in these totals without listing them, in the form of links.
pub(super) fn unlisted_shares(totals: &[TotalRule], annex: &Annexed<'_>) -> Vec<Vec<u8>> {
    let mut shares = Vec::new();
    for total in totals {
        let mut listed = annex.link_bytes().filter_map(Share::of);
        if !listed.any(|share| total.has_key(share.key)) {
            shares.extend(total.share_in(annex.fields()));
        }
    }
    shares
}

/// The links of a stored row, and then its [`unlisted_shares`].
pub(super) fn links_with<'a>(annex: &Annexed<'a>, unlisted: &'a [Vec<u8>]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    annex.link_bytes().chain(unlisted.iter().map(Vec::as_slice))
}

impl TotalRule {
    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        within(&self.name, key).is_some()
    }

    /// The share that follows from these fields of a row, in the form of a link.
    pub(super) fn share_in(&self, fields: Fields<'_>) -> Option<Vec<u8>> {
        let rule = self.share.as_ref()?;
        let amount = match &rule.summed {
            Some(name) => amount_of(fields.get(name.as_bytes())?)?,
            None => Amount { units: 1, scale: 0 },
        };
        let mut key = Vec::new();
        rule.key.append_key(&Key::default(), fields, &mut key)?;
        let mut link = Vec::new();
        Share { key: &key, amount }.append_to(&mut link);
        Some(link)
    }

    /// Its name, and that of its ranks.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        [&self.name].into_iter().chain(&self.ranks)
    }

    /// The description of what comes before the total's own key in the key of a rank.
    pub(super) fn rank_type(&self) -> &'static [u8] {
        if self.is_decimal { b"oO" } else { b"o" }
    }
}

impl Reference {
    /// The row to which `row` refers by this entry. Returns `None` for an entry of another index,
    /// and for the value `None`.
    pub(super) fn parent_of(&self, row: &Key, entry: &[u8]) -> Option<Key> {
        let mut parent = within(&self.index, entry)?;
        if self.is_optional {
            parent = parent.strip_prefix(&[1])?;
        }
        if !self.is_unique {
            // If the row is written under another key than its fields give, no parent is found.
            parent = parent.strip_suffix(without_name(row)).unwrap_or(parent);
        }
        Some(Key::joined([self.parent.as_bytes(), &[NAME_END], parent]))
    }

    /// The entries of the rows that refer to `parent`.
    pub(super) fn children_of(&self, parent: &Key) -> KeyRange {
        let some: &[u8] = if self.is_optional { &[1] } else { &[] };
        KeyRange::prefix(Key::joined([
            self.index.as_bytes(),
            &[NAME_END],
            some,
            without_name(parent),
        ]))
    }
}

impl Implied {
    /// Each key, and whether its index is unique.
    #[inline]
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], bool)> {
        let (bytes, keys) = (self.0.as_ref()).map_or((&[][..], &[][..]), |all| (&all.bytes, &all.keys));
        keys.iter()
            .map(move |&(start, end, is_unique)| (&bytes[start..end], is_unique))
    }

    #[inline]
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.iter().any(|(own, _)| own == key)
    }
}

thread_local! {
    static SPARES: Spares<ImpliedKeys> = const { Spares::new() };
}

impl Reusable for ImpliedKeys {
    #[inline]
    fn with_spares<R>(work: impl FnOnce(&Spares<Self>) -> R) -> Option<R> {
        SPARES.try_with(work).ok()
    }

    fn is_small(&self) -> bool {
        self.bytes.len() <= KEPT_BYTES_MAX
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.keys.clear();
    }
}
