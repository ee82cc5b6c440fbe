//! The state of the versions at a flush, and the outcomes beside them.

use super::super::runs::Row;
use super::super::{OutcomeTable, StoreError};
use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Key;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Content, Ended};

/// The state that every flush writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct State {
    /// The number of flushes so far.
    pub(super) flushes: u64,
    pub(super) evaluated: Hlc,
    pub(super) oldest: Hlc,
    /// No version lies above this timestamp.
    pub(super) highest: Option<Timestamp>,
    pub(super) beside: Standing,
}

/// The state of an executor, from which it continues, in addition to the versions and the outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Standing {
    /// The last record evaluated.
    pub last: Timestamp,
    /// The digest boundary that was noted last.
    pub noted: Hlc,
    /// The running value of the digest.
    pub fold: u64,
}

impl Default for Standing {
    fn default() -> Self {
        Self {
            last: Timestamp::last_at(Hlc::ZERO),
            noted: Hlc::ZERO,
            fold: 0,
        }
    }
}

/// An id and its end.
///
/// On disk it is a row like that of a version. The key is the 16 bytes of the id, big-endian. The
/// timestamp is the one at which the id took effect. The value consists of 4 bytes for the
/// submitted content, big-endian, and the encoded outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// The id.
    pub id: TransactionId,
    /// The end of the id.
    pub ended: Ended,
}

impl Settled {
    /// Writes the value of its row into `bytes`.
    pub(super) fn write_value(&self, bytes: &mut Vec<u8>) {
        bytes.clear();
        bytes.extend_from_slice(&self.ended.content.bits().to_be_bytes());
        codec::encode_plain(&self.ended.outcome, bytes);
    }

    /// Decodes the outcome in a row. `file` is the name of the file in an error. The checksums are
    /// correct, so an error means that these bytes are no outcome.
    pub(super) fn of_row(row: Row<'_>, file: &str) -> Result<Self, StoreError> {
        let parse = || {
            let id = <[u8; 16]>::try_from(row.key()).ok()?;
            let (content, outcome) = row.value()?.split_first_chunk()?;
            Some(Self {
                id: TransactionId::from_u128(u128::from_be_bytes(id)),
                ended: Ended {
                    effective: row.at(),
                    content: Content::from_bits(u32::from_be_bytes(*content)),
                    outcome: codec::decode_plain(outcome).ok()?,
                },
            })
        };
        parse().ok_or_else(|| StoreError::Damaged {
            file: file.to_owned(),
            place: format!("the outcome with the key {}", Key::new(row.key())),
            reason: "its value cannot be decoded".to_owned(),
        })
    }
}

impl From<Vec<Settled>> for OutcomeTable {
    /// Panics if an id comes twice.
    fn from(outcomes: Vec<Settled>) -> Self {
        let mut table = Self::default();
        for Settled { id, ended } in outcomes {
            table.insert(id, ended);
        }
        table
    }
}

/// The key of the row of `id`.
pub(super) fn outcome_key(id: TransactionId) -> [u8; 16] {
    id.as_u128().to_be_bytes()
}
