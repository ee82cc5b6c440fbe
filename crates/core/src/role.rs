//! The roles that certificates give, and the names of clients.
//!
//! One place decides what each role may ask of a node: `runtime/remote/allowed.rs`.
//! `docs/operate/security.md` shows it as a table.

use std::fmt;
use std::str::FromStr;

use crate::encoding::{Decode, Encode};
use crate::key::{Key, KeyRange, Value, history};

/// What the holder of a certificate may do. Each of the first three roles may also do what the
/// roles before it may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Role {
    /// Reads, watches, runs transactions dry, and asks how nodes and transactions stand.
    Reader,
    /// Submits transactions, and resolves those whose ids it knows.
    Writer,
    /// Changes the cluster itself.
    Admin,
    /// Stores data and votes. It asks other nodes how the cluster began and where nodes are, and
    /// nothing else.
    Node,
}

impl Role {
    /// The roles of clients, the weakest first.
    pub const OF_CLIENTS: [Self; 3] = [Self::Reader, Self::Writer, Self::Admin];

    /// The role in one lower-case word, as certificates have it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Writer => "writer",
            Self::Admin => "admin",
            Self::Node => "node",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The name of a client, as its certificate has it. Logs use this name, and a node counts places
/// and requests by it.
// Every record of the client has it, and as a `Value` the usual name needs no allocation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ClientName(Value);

/// The maximal number of letters in a name: it is a part of a DNS label, which has at most 63.
const NAME_BYTES_MAX: usize = 40;

/// A text that is no name of a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid client name; use 1 to 40 characters from a-z, 0-9 and -, not starting or ending with -")]
pub struct InvalidName(String);

impl FromStr for ClientName {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let is_known = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_name = (1..=NAME_BYTES_MAX).contains(&text.len())
            && text.bytes().all(is_known)
            && !text.starts_with('-')
            && !text.ends_with('-');
        match is_name {
            true => Ok(Self(text.into())),
            false => Err(InvalidName(text.to_owned())),
        }
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A name that was decoded has not been checked.
        write!(f, "{}", self.0.as_bytes().escape_ascii())
    }
}

impl ClientName {
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// A client: its name, and which part of the database it may touch. A text that is a name is a
/// client that may touch everything.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client {
    /// Its name.
    pub name: ClientName,
    /// What it may touch.
    pub scope: Scope,
}

impl FromStr for Client {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        Ok(Self {
            name: text.parse()?,
            scope: Scope::default(),
        })
    }
}

/// The part of a database that a client may touch: everything, unless something is named.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scope {
    /// The prefixes of its keys: a key needs one of them. If the list is empty, the client may
    /// touch any key.
    pub keys: Vec<Key>,
    /// The prefixes of the names of its thunks: a name needs one of them. If the list is empty, the
    /// client may use any thunk.
    pub thunks: Vec<String>,
}

impl Scope {
    /// Whether a key lies in it. The history of a row lies wherever the row does.
    pub fn has_key(&self, key: &Key) -> bool {
        if self.keys.is_empty() {
            return true;
        }
        let mut prefixes = self.keys.iter().map(Key::as_bytes);
        if let Some(rows) = history::rows_of_state(key) {
            // The history of any row needs the state of its table.
            return prefixes.any(|prefix| rows.starts_with(prefix) || prefix.starts_with(rows));
        }
        let key = history::row_in(key).unwrap_or(key.as_bytes());
        prefixes.any(|prefix| key.starts_with(prefix))
    }

    /// Whether a range lies in it as a whole.
    pub fn has_range(&self, range: &KeyRange) -> bool {
        let mut prefixes = self.keys.iter().cloned().map(KeyRange::prefix);
        // A scope with Plimsoll's own tables must not show the earlier rows of all others.
        let covers = |prefix: KeyRange| match history::overlaps(range) && !prefix.is_everything() {
            true => history::entries_of(&prefix).covers(range),
            false => prefix.covers(range),
        };
        self.keys.is_empty() || prefixes.any(covers) || range.is_empty()
    }

    /// Whether a thunk of this name lies in it.
    pub fn has_thunk(&self, name: &str) -> bool {
        self.thunks.is_empty() || self.thunks.iter().any(|prefix| name.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_has_what_begins_as_it_says_and_all_where_it_says_nothing() {
        let all = Scope::default();
        assert!(all.has_key(&"x".into()) && all.has_range(&KeyRange::from("".into())) && all.has_thunk("x"));
        let some = Scope {
            keys: vec!["a/".into(), "b/".into()],
            thunks: vec!["bank.".to_owned()],
        };
        assert!(some.has_key(&"b/1".into()) && !some.has_key(&"b".into()) && !some.has_key(&"c/".into()));
        assert!(some.has_range(&KeyRange::new("a/1".into(), "a/2".into())));
        assert!(some.has_range(&KeyRange::prefix("a/".into())));
        assert!(
            !some.has_range(&KeyRange::new("a/1".into(), "b/2".into())),
            "between the two lies more"
        );
        assert!(!some.has_range(&KeyRange::from("a/".into())));
        assert!(some.has_thunk("bank.transfer") && !some.has_thunk("plimsoll.put"));
    }

    #[test]
    fn a_name_fits_into_a_dns_label_and_has_one_spelling() {
        for text in ["a", "ann", "billing-2", &"x".repeat(40)] {
            assert_eq!(text.parse::<ClientName>().unwrap().to_string(), text);
        }
        for text in ["", "Ann", "-ann", "ann-", "a.b", "a b", "\u{e4}", &"x".repeat(41)] {
            assert!(text.parse::<ClientName>().is_err(), "{text}");
        }
    }
}
