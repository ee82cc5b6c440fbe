//! What the command line and the tests of this crate need, and programs must not use. It may change
//! in any release.
//!
//! This runs the first seeds of the swarm, as `plimsoll-sim sweep swarm --seeds 1..4` does:
//!
//! ```
//! use plimsoll_sim::internal::report::Judgement;
//! use plimsoll_sim::internal::{bundled, sweep};
//!
//! let swarm = bundled::load("swarm", &[]).expect("a bundled scenario");
//! let replay = |seed| format!("plimsoll-sim run swarm --seed {seed}");
//! let summary = sweep::sweep("swarm", &swarm, 1..4, 2, replay, &|_| {}).expect("a valid scenario");
//! assert_eq!(summary.judgement(), Judgement::Pass, "{}", summary.table());
//! assert!(summary.committed > 0);
//! ```
#![allow(
    missing_docs,
    reason = "each module repeats one of the crate, which has the documentation"
)]

pub use crate::kit::seed::run_once;
pub use crate::scenario::kit::KitConfig;
pub use crate::world::sickness::make_room_for_sickness;

pub mod bundled {
    pub use crate::bundled::*;
}

pub mod calibrate {
    pub use crate::calibrate::*;
}

pub mod calibration {
    pub use crate::calibration::*;
}

pub mod client {
    pub use crate::client::*;
}

pub mod clock {
    pub use crate::clock::*;
}

pub mod delays {
    pub use crate::delays::*;
}

pub mod page {
    pub use crate::page::*;
}

pub mod placement {
    pub use crate::placement::*;
}

pub mod recording {
    pub use crate::recording::*;
}

pub mod report {
    pub use crate::report::*;
}

pub mod run {
    pub use crate::run::*;
}

pub mod shrink {
    pub use crate::shrink::*;
}

pub mod study {
    pub use crate::study::*;
}

pub mod swarm {
    pub use crate::swarm::*;
}

pub mod sweep {
    pub use crate::sweep::*;
}

pub mod watch {
    pub use crate::watch::*;
}

pub mod world {
    pub use crate::world::*;
}
