//! A record, parsed once for all the questions that one stage asks of it.

use super::marks::Marked;
use super::submitted::{Kind, Submitted};
use super::trust::Trust;
use crate::id::NodeId;
use crate::thunk::build::Build;
use crate::thunk::job::MAINTENANCE_PREFIX;
use crate::thunk::restore::is_data;
use crate::thunk::{Collect, RunFailed, needs_stamp};
use crate::transaction::{Content, ThunkId, Transaction};

/// What a record says of itself. Making one allocates nothing, unless its wrapper is a long one.
pub struct Header<'a> {
    pub transaction: &'a Transaction,
    pub call: Submitted<'a>,
    /// What the node that admitted it has added.
    pub(crate) mark: Option<Marked>,
    pub(crate) is_tentative: bool,
}

impl<'a> Header<'a> {
    #[inline]
    pub fn of(transaction: &'a Transaction) -> Self {
        Self {
            transaction,
            call: Submitted::parse(&transaction.thunk, &transaction.arguments),
            mark: Marked::of(&transaction.footprint),
            is_tentative: false,
        }
    }

    /// For a run whose result may be thrown away, which does not count as a call of its thunk.
    pub fn tentative(transaction: &'a Transaction) -> Self {
        Self {
            is_tentative: true,
            ..Self::of(transaction)
        }
    }

    /// The build whose code it needs.
    #[inline]
    pub fn build(&self) -> Option<Build> {
        self.mark?.build.filter(|_| self.call.kind != Kind::Skipped)
    }

    pub fn trust(&self) -> Trust<'a> {
        Trust::of(&self.transaction.footprint)
    }

    /// What is kept with its outcome, to recognise a repetition in any build.
    pub fn content(&self) -> Content {
        self.mark.map_or_else(|| self.call.content(), |mark| mark.content)
    }

    /// Whether it is a call that the active build has not admitted.
    #[inline]
    pub fn is_void(&self, active: Option<Build>) -> bool {
        active.is_some_and(|active| match self.build() {
            Some(build) => build != active && self.call.kind != Kind::Switch,
            None => self.call.is_of_program(),
        })
    }

    /// Whether it declares, builds or migrates tables.
    #[inline]
    pub fn is_maintenance(&self) -> bool {
        self.call.kind == Kind::Switch || self.call.thunk.name.starts_with(MAINTENANCE_PREFIX)
    }

    /// Whether it has to wait for the end of a restore. A restore declares its tables.
    pub fn is_fenced_out(&self) -> bool {
        let (call, footprint) = (&self.call, &self.transaction.footprint);
        let is_maintenance = call.thunk.name.starts_with(MAINTENANCE_PREFIX);
        let is_exempt = needs_stamp(&call.thunk) || is_maintenance || Kind::of(&call.thunk) == Kind::Switch;
        let keys = footprint.reads.iter().chain(&footprint.writes);
        !is_exempt && (call.is_of_program() || call.is_open() || is_data(keys, footprint.ranges.iter()))
    }
}

/// The thunks without which `transaction` cannot be evaluated: its own thunk, and, if that is a
/// wrapper, the thunk that its arguments name.
///
/// A thunk that another thunk [calls](crate::thunk::Evaluation::call) by its type is part of the
/// code of the caller, and is not listed.
pub fn required(transaction: &Transaction) -> impl Iterator<Item = ThunkId> {
    Submitted::parse(&transaction.thunk, &transaction.arguments).required()
}

/// Whether nodes submit such a transaction themselves, for the schedule or for what has expired.
pub fn is_submitted_by_nodes(transaction: &Transaction) -> bool {
    let call = Header::of(transaction).call;
    let own = [ThunkId::of::<RunFailed>(), ThunkId::of::<Collect>()];
    call.run().is_some() || call.kind == Kind::Switch || own.contains(&call.thunk)
}

impl Transaction {
    /// The thunk that the caller submitted, without any wrapper of Plimsoll's.
    pub fn submitted_thunk(&self) -> ThunkId {
        Submitted::parse(&self.thunk, &self.arguments).thunk
    }
}

/// Whether a node may apply the result of a record before a majority has it.
pub fn trusts(transaction: &Transaction, node: NodeId) -> bool {
    Header::of(transaction).trust().includes(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::id::TransactionId;
    use crate::key::Value;
    use crate::thunk::{Guarded, Guards};
    use crate::transaction::Footprint;

    fn thunk(name: &str, version: u32) -> ThunkId {
        let name = name.into();
        ThunkId { name, version }
    }

    fn needs(thunk: ThunkId, arguments: Value) -> Vec<ThunkId> {
        let transaction = Transaction {
            id: TransactionId::from_u128(1),
            thunk,
            arguments,
            footprint: Footprint::default(),
        };
        required(&transaction).collect()
    }

    #[test]
    fn a_guarded_transaction_needs_the_guarded_thunk_and_another_only_its_own() {
        let (inner, outer) = (thunk("transfer", 2), ThunkId::of::<Guarded>());
        assert_eq!(needs(inner.clone(), Value::default()), vec![inner.clone()]);
        let guarded = Guarded::new(&inner, Value::default(), Guards::default(), None);
        let arguments = codec::encode_value(&guarded).expect("small");
        assert_eq!(needs(outer.clone(), arguments), [outer.clone(), inner]);
        assert_eq!(needs(outer.clone(), "no such arguments".into()), [outer]);
    }
}
