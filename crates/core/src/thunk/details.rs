//! The variant and fields that a typed refusal carries for clients in other languages.

use crate::codec;
use crate::codec::Datum;
use crate::key::Value;
use crate::transaction::Abort;

/// The variant and fields of a typed refusal.
pub fn detail_of(abort: &Abort) -> Option<Datum> {
    let Abort::Declined { reason, .. } = abort else {
        return None;
    };
    codec::decode_strictly(&Value::new(codec::split_names(reason)?.1)).ok()
}
