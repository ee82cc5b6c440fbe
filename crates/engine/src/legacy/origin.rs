//! What a cluster that began below the floor must go on doing differently, because retries of its
//! old calls have to be recognised.

use plimsoll_core::id::GenesisId;
use plimsoll_core::thunk::Level;

/// From this level on, calls are marked with their build.
const BUILDS: Level = Level::new(4);

/// From this level on, a call with declared keys has its home by its id.
pub(crate) const HOMES_BY_ID: Level = Level::new(5);

/// The level with which a cluster began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin(Level);

impl Origin {
    pub(crate) fn of(genesis: GenesisId) -> Self {
        Self(Level::at_genesis(genesis))
    }

    /// Whether calls are marked before the first switch too. An older cluster has logged calls
    /// without a mark, and a marked retry of one would repeat its id with another content.
    pub(crate) fn marks_every_call(self) -> bool {
        self.0 >= BUILDS
    }

    /// Whether the cluster has logged declared calls across groups without a runner. Such a call
    /// has its home with its least written key, whereas its retry would have it with its runner.
    /// Only a look-up in all groups finds its outcome, so the retry must wait for the first switch.
    pub(crate) fn has_homes_without_runners(self) -> bool {
        self.0 < BUILDS
    }

    /// Whether the cluster has never given a call its home by key.
    pub(crate) fn has_only_homes_by_id(self) -> bool {
        self.0 >= HOMES_BY_ID
    }
}
