//! Builds of a program, and the one that the state names as active. See
//! `docs/internals/deploys.md#builds`.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

use crate::codec;
use crate::key::{Key, Value};
use crate::thunk::View;
use crate::thunk::job::MAINTENANCE_PREFIX;
use crate::transaction::ThunkId;

pub(crate) const BUILD_BYTES: usize = 6;
const SWITCH: &str = "plimsoll.switch";
/// It lies among the keys of levels, which every group keeps and no backup holds.
const ACTIVE: &[u8] = b"\xff\xfflevel.build";

/// Identifies an executable together with what it registers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Build(pub(crate) [u8; BUILD_BYTES]);

impl Build {
    pub fn of_hash(hash: u64) -> Self {
        let [_, _, bytes @ ..] = hash.to_be_bytes();
        Self(bytes)
    }

    pub fn bits(self) -> u64 {
        self.0.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte))
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.bits())
    }
}

impl fmt::Debug for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Build {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_id = text.len() == 2 * BUILD_BYTES && !text.starts_with('+');
        let bits = u64::from_str_radix(text, 16).ok().filter(|_| is_id);
        bits.map(Self::of_hash)
            .ok_or("the id of a build has 12 hexadecimal digits; see `plimsoll status`")
    }
}

/// What the last switch has stored.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Active {
    /// The build that runs calls.
    pub build: Build,
    /// How many switches there have been.
    pub switches: u32,
    /// The program's own thunks in that build, ascending. From level 5 on, those that maintain its
    /// tables are among them.
    pub thunks: Vec<Described>,
}

/// What other builds need to know of a thunk.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Described {
    /// Its name and version.
    pub thunk: ThunkId,
    /// The hash of its source.
    pub body_hash: Option<u64>,
    /// Arguments by name, with every option set.
    pub sample: Option<Value>,
    /// The names of its arguments in the first build that had it. Clients and jobs of 0.2.0 give
    /// arguments by position.
    pub first_names: Option<Vec<String>>,
}

impl Active {
    /// The key under which it is stored.
    pub fn key() -> Key {
        Key::new(ACTIVE)
    }

    pub fn is_under(key: &Key) -> bool {
        key.as_bytes() == ACTIVE
    }

    /// Decodes the stored value, which is also the argument of a switch.
    pub fn of(value: &Value) -> Option<Self> {
        codec::decode_plain(value.as_bytes()).ok()
    }

    /// The build and the number of switches in the stored value, without its long list of thunks.
    pub fn head_of(value: &Value) -> Option<(Build, u32)> {
        codec::decode_verified(value.as_bytes()).ok()
    }

    /// The description of a thunk, if the build has it.
    pub fn find(&self, thunk: &ThunkId) -> Option<&Described> {
        self.thunks
            .binary_search_by(|one| one.thunk.cmp(thunk))
            .ok()
            .map(|index| &self.thunks[index])
    }

    /// Adds the thunks that maintain the build's tables, which can then be compared with those of
    /// other builds although no member runs this one any more.
    pub fn list_tables<'a>(&mut self, tables: impl Iterator<Item = &'a ThunkId>) {
        self.thunks.extend(tables.map(|thunk| Described {
            thunk: thunk.clone(),
            body_hash: None,
            sample: None,
            first_names: None,
        }));
        self.thunks.sort_by(|one, other| one.thunk.cmp(&other.thunk));
    }

    /// The thunks that stand for the definitions of the build's tables, ascending.
    pub fn tables(&self) -> impl Iterator<Item = &ThunkId> {
        let thunks = self.thunks.iter().map(|one| &one.thunk);
        thunks.filter(|thunk| thunk.name.starts_with(MAINTENANCE_PREFIX))
    }
}

/// The thunk of a switch. No registry lists it, so no client can submit it. Its earlier versions
/// stand for earlier rules of evaluation.
pub fn switch() -> ThunkId {
    ThunkId {
        name: SWITCH.into(),
        version: 3,
    }
}

#[inline]
pub fn is_switch(thunk: &ThunkId) -> bool {
    thunk.name == SWITCH
}

/// Adds bytes to the hash of a program.
pub fn extend_hash(bytes: &[u8], before: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(bytes, before)
}

/// The last switch in a state.
pub fn active_in(view: &dyn View) -> Option<Active> {
    Active::of(&view.catalog(&Active::key())?)
}
