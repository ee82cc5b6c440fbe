//! Calls as they are submitted, and their arguments in the forms that other builds read.

use crate::key::Value;
use crate::record::Submitted;
use crate::thunk::Registry;
use crate::thunk::build::Active;
use crate::transaction::{Content, ThunkId};

/// A call as it is submitted, in or out of the wrapper, and the program that has its thunk.
#[derive(Clone, Copy, Debug)]
pub struct Called<'a>(pub &'a Registry, pub &'a ThunkId, pub &'a Value);

impl Called<'_> {
    /// Equal signatures mean equal types. It is `None` for a thunk that is not the program's, and
    /// `Some(None)` for a type that cannot be compared.
    pub fn signature(self) -> Option<Option<u64>> {
        self.0.signature(self.1, self.2)
    }

    /// The arguments with their names, which any build reads.
    pub fn by_name(self) -> Option<Value> {
        self.0.by_name(self.1, self.2)
    }

    /// The other way round; `None` if this program cannot read them.
    pub fn by_position(self) -> Option<Value> {
        self.0.by_position(self.1, self.2)
    }

    /// The arguments of a client of 0.2.0 as this program has them; `None` if they stay.
    pub fn arranged(self, active: &Active) -> Option<Value> {
        self.0.arranged(self.1, self.2, active)
    }

    /// The content of its id behind the first switch, if that is another one than before.
    pub fn content(self) -> Option<Content> {
        self.0.content_by_name(&Submitted::parse(self.1, self.2))
    }
}
