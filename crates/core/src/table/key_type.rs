//! The [description](super::TableKey::describe) of a key type: a letter for each component.

use std::fmt;

use uuid::Uuid;

use super::key::encode_string_start;
use super::{TableKey, name_in};
use crate::codec::Datum;
use crate::codec::notation::Notation;
use crate::key::{Key, KeyRange, Value};
use crate::table::range_of;
use crate::thunk::schema::types::Type;
use crate::time::Hlc;

/// The type of a table's keys, as far as its encoding tells.
#[derive(Clone, Copy, Debug)]
pub struct KeyType<'a>(pub &'a [u8]);

/// One component of a key.
enum Part<'a> {
    Plain(u8),
    Notated(Notation),
    Array(usize),
    Optional(KeyType<'a>),
}

/// The letters of the plain components, with the names of their types.
const NAMES: [(u8, &str); 22] = [
    (b'B', "u8"),
    (b'H', "u16"),
    (b'I', "u32"),
    (b'Q', "u64"),
    (b'O', "u128"),
    (b'b', "i8"),
    (b'h', "i16"),
    (b'i', "i32"),
    (b'q', "i64"),
    (b'o', "i128"),
    (b'f', "f32"),
    (b'd', "f64"),
    (b'!', "bool"),
    (b't', "Hlc"),
    (b'u', "Uuid"),
    (b's', "String"),
    (b'y', "Vec<u8>"),
    (Notation::Date.letter(), "Date"),
    (Notation::Time.letter(), "Time"),
    (Notation::DateTime.letter(), "DateTime"),
    (Notation::OffsetDateTime.letter(), "Instant"),
    (Notation::Decimal.letter(), "Decimal"),
];

/// Descriptions come from stored bytes, and this bounds their nesting.
const BYTES_MAX: usize = 256;

impl<'a> KeyType<'a> {
    /// Whether keys of both types may have the same encoding and order.
    pub fn may_be(self, other: KeyType<'_>) -> bool {
        let encoding = |letter: &u8| match letter {
            b't' => b'Q',
            b'u' => b'O',
            b's' => b'y',
            other => *other,
        };
        let is_unknown = |described: &[u8]| described.contains(&b'?');
        self.0.iter().map(encoding).eq(other.0.iter().map(encoding)) || is_unknown(self.0) || is_unknown(other.0)
    }

    fn parts(self) -> Option<Vec<Part<'a>>> {
        let (mut rest, mut parts) = (Some(self.0).filter(|all| all.len() <= BYTES_MAX)?, Vec::new());
        while let Some(letter) = rest.split_off_first() {
            let mut depth = 1;
            let end = match letter {
                b'a' => rest.iter().position(|byte| *byte == b';')?,
                b'[' => rest.iter().position(|byte| {
                    depth += i32::from(*byte == b'[') - i32::from(*byte == b']');
                    depth == 0
                })?,
                _ => {
                    parts.push(Notation::of_letter(*letter).map_or(Part::Plain(*letter), Part::Notated));
                    continue;
                }
            };
            let inside = &rest.split_off(..=end)?[..end];
            parts.push(match letter {
                b'a' => Part::Array(str::from_utf8(inside).ok()?.parse().ok()?),
                _ => Part::Optional(KeyType(inside)),
            });
        }
        Some(parts)
    }

    /// The description of the plain type with this name, such as `u32`.
    pub(crate) fn letter_of(name: &str) -> Option<u8> {
        NAMES
            .iter()
            .find(|(_, known)| *known == name)
            .map(|(letter, _)| *letter)
    }

    /// The bytes of each component, or `None` for a string. Returns `None` if a component is
    /// optional or not described.
    pub(crate) fn widths(self) -> Option<Vec<Option<usize>>> {
        let width = |part| match part {
            Part::Array(length) => Some(Some(length)),
            Part::Notated(notation) => Some(Some(notation.width())),
            Part::Plain(b's' | b'y') => Some(None),
            Part::Plain(b'!') => Some(Some(1)),
            Part::Plain(b'f') => Some(Some(4)),
            Part::Plain(b'd' | b't') => Some(Some(8)),
            Part::Plain(b'u') => Some(Some(16)),
            Part::Plain(letter) => integer(letter).map(|(width, _)| Some(width)),
            Part::Optional(_) => None,
        };
        self.parts()?.into_iter().map(width).collect()
    }

    /// The table and the typed key of a row: a list, unless it has one component. Returns `None` if
    /// the key is not of this type.
    pub fn decode(self, key: &Key) -> Option<(&str, Datum)> {
        let table = name_in(key.as_bytes())?;
        let mut rest = &key.as_bytes()[table.len() + 1..];
        let datum = self.take(&mut rest)?;
        rest.is_empty().then_some((table, datum))
    }

    /// The type of what [`decode`](KeyType::decode) gives; `None` if a component is not described.
    pub(crate) fn in_json(self) -> Option<Type> {
        let of = |part| {
            Some(match part {
                Part::Array(_) | Part::Plain(b'y') => Type::Bytes,
                Part::Optional(inner) => Type::Nullable(Box::new(inner.in_json()?)),
                Part::Notated(notation) => Type::Notated(notation),
                Part::Plain(b'f' | b'd') => Type::Float,
                Part::Plain(b'!') => Type::Bool,
                Part::Plain(b't') => Type::TimeText,
                Part::Plain(b'u' | b's') => Type::Text,
                Part::Plain(letter) => {
                    let (width, is_signed) = integer(letter)?;
                    let bits = 8 * width as u32;
                    Type::Integer { bits, is_signed }
                }
            })
        };
        let parts = self.parts()?.into_iter().map(of).collect::<Option<Vec<_>>>()?;
        Some(<[Type; 1]>::try_from(parts).map_or_else(Type::Tuple, |[one]| one))
    }

    /// The key of a row as `table[key]`, or as its bytes if it is not of this type.
    pub fn show(self, key: &Key) -> String {
        self.decode(key)
            .map_or_else(|| key.to_string(), |(table, key)| format!("{table}[{key}]"))
    }

    /// How many components it has.
    pub(super) fn components(self) -> usize {
        self.parts().map_or(1, |parts| parts.len())
    }

    /// The bytes of each component of a key or a prefix, up to the first that is not described.
    pub(super) fn split(self, mut bytes: &[u8]) -> Vec<&[u8]> {
        let take = |part| {
            let before = bytes;
            Self::take_part(part, &mut bytes)?;
            Some(&before[..before.len() - bytes.len()])
        };
        self.parts().into_iter().flatten().map_while(take).collect()
    }

    fn take(self, bytes: &mut &[u8]) -> Option<Datum> {
        let taken = self.parts()?.into_iter().map(|part| Self::take_part(part, bytes));
        let mut parts = taken.collect::<Option<Vec<_>>>()?;
        if parts.len() == 1 {
            parts.pop()
        } else {
            Some(Datum::List(parts))
        }
    }

    fn take_part(part: Part<'_>, bytes: &mut &[u8]) -> Option<Datum> {
        fn one<K: TableKey>(bytes: &mut &[u8], datum: impl FnOnce(K) -> Datum) -> Option<Datum> {
            K::decode(bytes).ok().map(datum)
        }
        match part {
            Part::Array(length) => Some(Datum::Bytes(Value::new(bytes.split_off(..length)?))),
            Part::Optional(inner) => match bool::decode(bytes).ok()? {
                true => inner.take(bytes),
                false => Some(Datum::Null),
            },
            Part::Notated(notation) => notation.decode_text(bytes).ok().map(Datum::Text),
            Part::Plain(b'f') => one(bytes, |number: f32| Datum::Float(number.into())),
            Part::Plain(b'd') => one(bytes, Datum::Float),
            Part::Plain(b'!') => one(bytes, Datum::Bool),
            Part::Plain(b't') => one(bytes, |time: Hlc| Datum::Text(time.to_string())),
            Part::Plain(b'u') => one(bytes, |id: Uuid| Datum::Text(id.to_string())),
            Part::Plain(b's') => one(bytes, Datum::Text),
            Part::Plain(b'y') => one(bytes, |all: Vec<u8>| Datum::Bytes(Value::new(all))),
            Part::Plain(letter) => {
                let (width, is_signed) = integer(letter)?;
                let digits = bytes.split_off(..width)?.iter();
                let number = digits.fold(0, |number, byte| number << 8 | u128::from(*byte));
                Some(match is_signed {
                    true => Datum::from(number.wrapping_sub(1 << (8 * width - 1)).cast_signed()),
                    false => Datum::Unsigned(number),
                })
            }
        }
    }

    /// Appends the encoding of a key in the form that [`decode`](KeyType::decode) gives, after a
    /// way through JSON. Returns `None` if it is not of this type.
    pub fn encode(self, key: &Datum, out: &mut Vec<u8>) -> Option<()> {
        let count = self.parts()?.len();
        let components = match key {
            Datum::List(components) if count != 1 => &components[..],
            one => std::slice::from_ref(one),
        };
        (components.len() == count).then(|| self.encode_prefix(components, out))?
    }

    /// The same for the first components of a key.
    pub fn encode_prefix(self, components: &[Datum], out: &mut Vec<u8>) -> Option<()> {
        let parts = self.parts().filter(|parts| components.len() <= parts.len())?;
        parts.into_iter().zip(components).try_for_each(|(part, component)| {
            let text = || {
                if let Datum::Text(text) = component {
                    text.clone()
                } else {
                    component.to_string()
                }
            };
            let bytes = || match component {
                Datum::Map(entries) => match &entries[..] {
                    [(_, Datum::Text(digits))] => Value::from_hex(digits),
                    _ => Some(Value::new(text())),
                },
                _ => Some(Value::new(text())),
            };
            match part {
                Part::Array(length) => out.extend(Some(bytes()?.as_bytes()).filter(|all| all.len() == length)?),
                Part::Optional(_) if *component == Datum::Null => out.push(0),
                Part::Optional(inner) => {
                    out.push(1);
                    inner.encode(component, out)?;
                }
                Part::Notated(notation) => notation.encode_text(&text(), out)?,
                Part::Plain(b'f') => f32::encode(text().parse().ok()?, out),
                Part::Plain(b'd') => f64::encode(text().parse().ok()?, out),
                Part::Plain(b'!') => bool::encode(text().parse().ok()?, out),
                Part::Plain(b't') => Hlc::encode(text().parse().ok()?, out),
                Part::Plain(b'u') => Uuid::encode(text().parse().ok()?, out),
                Part::Plain(b's' | b'y') => Vec::encode(bytes()?.as_bytes(), out),
                Part::Plain(letter) => {
                    let (width, is_signed) = integer(letter)?;
                    let number: u128 = match is_signed {
                        true => text()
                            .parse::<i128>()
                            .ok()?
                            .cast_unsigned()
                            .wrapping_add(1 << (8 * width - 1)),
                        false => text().parse().ok()?,
                    };
                    let all = number.to_be_bytes();
                    let (above, digits) = all.split_at(all.len() - width);
                    out.extend(above.iter().all(|byte| *byte == 0).then_some(digits)?);
                }
            }
            Some(())
        })
    }

    /// The keys that have the whole components of `prefix`, and then a string that begins with
    /// `text`. Returns `None` unless a string comes next.
    pub fn starting_with(self, prefix: &Key, text: &str) -> Option<KeyRange> {
        let table = name_in(prefix.as_bytes())?;
        let given = self.split(&prefix.as_bytes()[table.len() + 1..]).len();
        let mut bytes = prefix.as_bytes().to_vec();
        match self.parts()?.get(given)? {
            Part::Plain(b's') => {}
            Part::Optional(KeyType(b"s")) => bytes.push(1),
            _ => return None,
        }
        encode_string_start(text.as_bytes(), &mut bytes);
        Some(KeyRange::prefix(Key::new(bytes)))
    }
}

/// The width in bytes of the integer with this letter, and whether it is signed.
fn integer(letter: u8) -> Option<(usize, bool)> {
    let place = NAMES[..10].iter().position(|(known, _)| *known == letter)?;
    Some((1 << (place % 5), place >= 5))
}

fn name_of(letter: u8) -> &'static str {
    let known = NAMES.iter().find(|(known, _)| *known == letter);
    known.map_or("_", |(_, name)| name)
}

/// Shows it like a Rust type.
impl fmt::Display for KeyType<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |part| match part {
            Part::Array(length) => format!("[u8; {length}]"),
            Part::Optional(inner) => format!("Option<{inner}>"),
            Part::Notated(notation) => name_of(notation.letter()).to_owned(),
            Part::Plain(letter) => name_of(letter).to_owned(),
        };
        let names: Vec<String> = self.parts().unwrap_or_default().into_iter().map(name).collect();
        match &names[..] {
            [one] => f.write_str(one),
            all => write!(f, "({})", all.join(", ")),
        }
    }
}

/// What all keys of `table` begin with that have these first components.
pub fn key_prefix(table: &str, key_type: KeyType<'_>, components: &[Datum]) -> Option<Key> {
    let mut bytes = range_of(table).start().as_bytes().to_vec();
    key_type.encode_prefix(components, &mut bytes).map(|()| Key::new(bytes))
}
