//! The thunk of the lists in two versions, so that a cluster can be upgraded under load.

use plimsoll::thunk::{Evaluation, Registry, Thunk};
use plimsoll::transaction::{Abort, Footprint, ThunkId};
use serde::{Deserialize, Serialize};

use crate::thunks::ListTransaction;
use crate::{Call, Seen, Work};

/// The second version. It takes the arguments of the first one and does the same, with its own
/// code.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct SecondListTransaction(ListTransaction);

impl Thunk for SecondListTransaction {
    const NAME: &'static str = ListTransaction::NAME;
    const VERSION: u32 = ListTransaction::VERSION + 1;
    type Output = Vec<Seen>;

    fn footprint(&self) -> Footprint {
        self.0.footprint()
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        self.0.evaluate(evaluation)
    }
}

/// The first version after an edit that kept its number: it refuses everything.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct EditedListTransaction(ListTransaction);

impl Thunk for EditedListTransaction {
    const NAME: &'static str = ListTransaction::NAME;
    const VERSION: u32 = ListTransaction::VERSION;
    type Output = Vec<Seen>;

    fn footprint(&self) -> Footprint {
        self.0.footprint()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        Err(Abort::Refused("the code was edited".to_owned()))
    }
}

/// The code for transactions on lists that is installed on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListCode {
    /// The first version alone.
    First,
    /// Both.
    Both,
    /// The second version alone.
    Second,
}

impl ListCode {
    /// The registry of a node with this code and the built-in thunks.
    pub fn registry(self) -> Registry {
        let mut registry = Registry::with_builtins();
        let registered = match self {
            Self::First => registry.register::<ListTransaction>().map(drop),
            Self::Second => registry.register::<SecondListTransaction>().map(drop),
            Self::Both => registry
                .register::<ListTransaction>()
                .and_then(Registry::register::<SecondListTransaction>)
                .map(drop),
        };
        registered.expect("the name is short, and the versions are distinct");
        registry
    }

    /// The registry of a node with both versions, of which the first was edited to refuse everything.
    pub fn edited_registry() -> Registry {
        let mut registry = Self::Second.registry();
        registry
            .register::<EditedListTransaction>()
            .expect("the versions are distinct");
        registry
    }
}

/// The same transaction on lists, by the second version of its thunk. It has its own name in the
/// history. A read stays as it is.
pub fn in_second_version(call: Call) -> Call {
    match call.work {
        Work::Transaction { thunk, arguments } if thunk == ThunkId::of::<ListTransaction>() => Call {
            function: "txn-2",
            work: Work::Transaction {
                thunk: ThunkId::of::<SecondListTransaction>(),
                arguments,
            },
            ..call
        },
        work => Call { work, ..call },
    }
}
