//! Names of the first release, which programs written for it still use.

use super::{ChangeMembersError, DryRunError, Plimsoll, ReadError, RemoteBuilder, ResolveError};
use plimsoll_core::id::Epoch;
use plimsoll_protocol::Change;

/// The earlier name of [`ReadError`].
#[deprecated(since = "0.2.0", note = "use `ReadError`")]
pub type ReadFailed = ReadError;

/// The earlier name of [`DryRunError`].
#[deprecated(since = "0.2.0", note = "use `DryRunError`")]
pub type DryRunFailed = DryRunError;

/// The earlier name of [`ResolveError`].
#[deprecated(since = "0.2.0", note = "use `ResolveError`")]
pub type ResolveFailed = ResolveError;

/// The earlier name of [`ChangeMembersError`].
#[deprecated(since = "0.2.0", note = "use `ChangeMembersError`")]
pub type ChangeFailed = ChangeMembersError;

impl Plimsoll {
    /// The earlier name of [`Plimsoll::change_members`].
    #[deprecated(since = "0.2.0", note = "use `change_members`")]
    pub async fn change(&self, at: u32, change: Change) -> Result<Epoch, ChangeMembersError> {
        self.change_members(at, change).await
    }
}

impl RemoteBuilder {
    /// The earlier name of [`RemoteBuilder::connect_lazily`].
    #[deprecated(since = "0.2.0", note = "use `connect_lazily`")]
    pub fn at_once(self) -> Self {
        self.connect_lazily()
    }
}
