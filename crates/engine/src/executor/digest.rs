//! The fold of everything that a replica has evaluated, noted at fixed boundaries.
//!
//! Boundaries are the multiples of [`DIGEST_INTERVAL`] in timestamp time. Only the last boundary
//! below each record, and the last one up to the end of a batch, is noted. Nothing was folded in
//! between them. So replicas whose batches differ have equal digests at every boundary that both
//! have noted. The wording of panics and decoders is left out, see
//! [`Abort::without_wording`](plimsoll_core::transaction::Abort::without_wording).

use plimsoll_core::codec;
use plimsoll_core::key::WriteSet;
use plimsoll_core::lattice::Digest;
use plimsoll_core::limits::DIGEST_INTERVAL;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Outcome, Settlement};

/// The running fold, and the boundaries passed since they were last taken.
#[derive(Clone, Debug, Default)]
pub(crate) struct DigestFold {
    fold: u64,
    noted: Hlc,
    passed: Vec<Digest>,
    buffer: Vec<u8>,
}

impl DigestFold {
    /// A fold that continues from `value`. `noted` was the last boundary that was passed.
    pub(crate) fn resume(noted: Hlc, value: u64) -> Self {
        Self {
            fold: value,
            noted,
            ..Self::default()
        }
    }

    /// The last boundary that was passed.
    pub(crate) fn noted(&self) -> Hlc {
        self.noted
    }

    /// The fold of everything so far.
    pub(crate) fn value(&self) -> u64 {
        self.fold
    }

    /// Notes that everything at or below `upto` is folded in.
    pub(crate) fn pass(&mut self, upto: Hlc) {
        let interval = Hlc::ZERO.plus(DIGEST_INTERVAL).bits();
        let boundary = Hlc::from_bits(upto.bits() / interval * interval);
        if boundary > self.noted {
            self.noted = boundary;
            self.passed.push(Digest {
                boundary,
                value: self.fold,
            });
        }
    }

    /// Folds one evaluated record in.
    pub(crate) fn fold(&mut self, settlement: &Settlement, writes: &WriteSet) {
        self.pass(settlement.record.hlc.prev());
        self.buffer.clear();
        let Settlement {
            record,
            id,
            effective,
            outcome,
        } = settlement;
        let buffer = &mut self.buffer;
        match outcome {
            Outcome::Committed(output) => codec::encode_plain(&(*record, *id, *effective, true, output), buffer),
            Outcome::Aborted(abort) => {
                let abort = abort.without_wording();
                codec::encode_plain(&(record, id, effective, false, abort.as_ref()), buffer)
            }
        }
        codec::encode_writes(writes, buffer);
        self.fold = xxhash_rust::xxh3::xxh3_64_with_seed(&self.buffer, self.fold);
    }

    /// Returns the boundaries passed since the last call, ascending.
    pub(crate) fn take_passed(&mut self) -> Vec<Digest> {
        std::mem::take(&mut self.passed)
    }
}

/// The digest of one record alone.
pub(super) fn digest_of_record(settlement: &Settlement, writes: &WriteSet) -> u64 {
    let mut fold = DigestFold::resume(Hlc::MAX, 0);
    fold.fold(settlement, writes);
    fold.value()
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::{NodeId, TransactionId};
    use plimsoll_core::key::{Key, Value};
    use plimsoll_core::time::Timestamp;
    use plimsoll_core::transaction::{Abort, ThunkId};

    fn digest_of(outcome: Outcome) -> u64 {
        digest_with(outcome, &WriteSet::new())
    }

    fn digest_with(outcome: Outcome, writes: &WriteSet) -> u64 {
        let record = Timestamp {
            hlc: Hlc::from_unix_millis(1_800_000_000_000),
            node: NodeId::new(1),
        };
        let mut digest = DigestFold::default();
        digest.fold(
            &Settlement {
                record,
                id: TransactionId::from_u128(1),
                effective: record,
                outcome,
            },
            writes,
        );
        digest.fold
    }

    #[test]
    fn replicas_that_write_different_things_under_one_outcome_have_different_digests() {
        let key = || Key::from("k");
        let wrote = |writes: &[(Key, Option<Value>)]| {
            let outcome = Outcome::Committed(Value::default());
            digest_with(outcome, &writes.iter().cloned().collect())
        };
        let all = [
            wrote(&[]),
            wrote(&[(key(), None)]),
            wrote(&[(key(), Some(Value::from("1")))]),
            wrote(&[(key(), Some(Value::from("2")))]),
            wrote(&[(Key::from("l"), Some(Value::from("1")))]),
        ];
        for (place, digest) in all.iter().enumerate() {
            assert!(!all[..place].contains(digest), "{place}");
        }
    }

    #[test]
    fn a_panic_worded_by_another_compiler_folds_alike_and_a_refusal_in_other_words_does_not() {
        let panicked = |name: &str, message: &str| {
            digest_of(Outcome::Aborted(Abort::Panicked {
                thunk: ThunkId {
                    name: name.into(),
                    version: 1,
                },
                message: message.into(),
            }))
        };
        assert_eq!(
            panicked("t", "index out of bounds"),
            panicked("t", "index 3 is out of bounds")
        );
        assert_ne!(panicked("t", ""), panicked("u", ""));
        let malformed = |text: &str| digest_of(Outcome::Aborted(Abort::Malformed(text.into())));
        assert_eq!(malformed("not a core::Type"), malformed("not a std::Type"));
        let refused = |text: &str| digest_of(Outcome::Aborted(Abort::Refused(text.into())));
        assert_ne!(refused("too little"), refused("too much"));
        assert_ne!(refused(""), malformed(""));
        assert_ne!(
            digest_of(Outcome::Committed("a".into())),
            digest_of(Outcome::Committed("b".into()))
        );
    }
}
