//! The builders, which open replicas of this process, a node of a cluster, or a handle on a remote
//! database.

pub(crate) mod builder;
pub(crate) mod cluster;
pub(crate) mod connect;
mod failed_builds;
mod founding;
mod legacy;
pub(crate) mod node;
mod relay;
mod tables;
mod takeover;
mod unseen_edits;

use super::setup::failure::OpenError;

/// A database that is being opened.
type Opening = super::handle::Compiled<'static, Result<crate::Plimsoll, OpenError>>;

/// Checks that this is a tokio runtime whose timers follow real time.
#[allow(clippy::disallowed_methods, reason = "it compares the two clocks")]
fn check_timers() -> Result<(), OpenError> {
    crate::runtime::handle::shared::check_runtime()?;
    // Tokio's clock is read before and after the system's, so it has advanced at least as far.
    let timers_before = tokio::time::Instant::now();
    let before = std::time::Instant::now();
    std::thread::yield_now();
    if !before.elapsed().is_zero() && timers_before.elapsed().is_zero() {
        return Err(OpenError::PausedClock);
    }
    Ok(())
}
