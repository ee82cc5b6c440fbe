//! Which replica a client asks, when it asks another one as well, and when it gives up.
//!
//! Asking several replicas is safe: a transaction takes effect once under its id, and a read has no
//! effect. So a call that is refused, or has no answer after some time, goes to the next replica.
//!
//! A handle has one [`Router`], and each of its calls has a [`Race`]. Neither does any I/O or reads
//! a clock, so the library and the simulator run the same code:
//!
//! ```text
//! loop {
//!     match race.next(router, now) {
//!         Ask(place) => send the call to that replica
//!         Wait => wait for an answer, for race.wake_at(), or until the router hears of silence
//!         Fail(why) => return
//!     }
//!     on an answer that is the result: race.on_result(..), and return
//!     on any other: race.on_miss(..)
//! }
//! race.end(router)
//! ```

pub(crate) mod race;
mod router;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use race::{Failure, Kind, Miss, Next, Question, Race};
pub(super) use router::CLEARLY_NEARER;
pub use router::{Reach, Router};

use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use plimsoll_protocol::Refusal;

/// How long to wait before the replicas are asked again, when none of them takes a call at present.
pub const PAUSE: Duration = Duration::from_millis(5);

/// How long a node that was suspected already has for its answer, before another node is also
/// asked.
pub const SUSPECT_PATIENCE: Duration = Duration::from_millis(500);

/// Whether a refusal passes by itself very soon: an epoch ends, a ceiling becomes durable, an
/// answer is taken, a client has paid off what it has spent, the arguments go by name next time, or
/// a node fetches what the former definition of a table has done.
pub fn is_passing(refusal: &Refusal) -> bool {
    if let Refusal::Blocked { thunk, .. } = refusal {
        return thunk.name.starts_with(MAINTENANCE_PREFIX);
    }
    matches!(
        refusal,
        Refusal::ClockExhausted
            | Refusal::OtherSignature { .. }
            | Refusal::AnswersWait { .. }
            | Refusal::ShareSpent
            | Refusal::NotCoordinator { .. }
            | Refusal::NotMember { .. }
            | Refusal::Unreachable { .. }
            | Refusal::Unavailable { .. }
            | Refusal::Behind { .. }
            | Refusal::IndexBuilding { .. }
    )
}

/// Keeps the refusal that matters most. A refusal that says only that a node cannot be reached
/// tells nothing of the other nodes, so it does not replace another one.
pub fn keep(last: &mut Option<Refusal>, refusal: Refusal) {
    // During a deploy one node shuts down, or lacks the thunk, while another is about to take the
    // call.
    let is_kept = match (&*last, &refusal) {
        (None, _) => false,
        (Some(_), Refusal::NoConnection { .. }) => true,
        (Some(last), Refusal::Resigned { .. }) => is_passing(last),
        (Some(last), Refusal::NotAdmitted { .. }) => matches!(
            last,
            Refusal::Behind { .. }
                | Refusal::ClockExhausted
                | Refusal::OtherSignature { .. }
                | Refusal::IndexBuilding { .. }
        ),
        (Some(_), _) => false,
    };
    if !is_kept {
        *last = Some(refusal);
    }
}

/// Whether every other replica would refuse as well, now and later. Then the caller must change
/// something.
fn is_final(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NotAllowed { .. }
            | Refusal::OutOfScope { .. }
            | Refusal::TooLarge { .. }
            | Refusal::NotWithGroups { .. }
            | Refusal::GroupsDiffer(..)
    )
}
