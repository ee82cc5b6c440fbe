//! Reads for a thread that must not wait: they give up rather than go to the disk or take long.

use std::cell::Cell;
use std::io;

use super::StoreError;

/// How many keys and blocks such a read may look at, which takes some hundred microseconds.
const STEPS: usize = 512;

thread_local! {
    /// The steps that are left, while this thread is in a hurry.
    static LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Returns the result of `read`, unless it has given up. What it has found then means nothing.
pub(crate) fn hurried<T>(read: impl FnOnce() -> T) -> Option<T> {
    LEFT.set(Some(STEPS));
    let found = read();
    (LEFT.take() != Some(0)).then_some(found)
}

pub(super) fn has_given_up() -> bool {
    LEFT.get() == Some(0)
}

/// Fails if the thread is in a hurry, and cannot afford so many more steps.
#[inline]
pub(super) fn spend(steps: usize) -> Result<(), StoreError> {
    let Some(left) = LEFT.get() else { return Ok(()) };
    LEFT.set(Some(left.saturating_sub(steps)));
    match left > steps {
        true => Ok(()),
        false => Err(StoreError::of_file(
            "",
            "read at once",
            io::ErrorKind::WouldBlock.into(),
        )),
    }
}
