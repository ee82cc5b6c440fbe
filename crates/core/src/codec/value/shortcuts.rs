//! The switch for the shortcuts of the codec and of tables.
//!
//! A shortcut handles a common case in place: the field that the type expects next, or a row whose
//! index entries stay. It either gives exactly what the general code would, or changes nothing and
//! leaves the step to that code. So a type's serde code sees the same calls either way, and never
//! an error that only means "try again". Tests, the simulator and `Registry::evaluate_twice`
//! compare both ways.

use std::cell::Cell;

thread_local! {
    static TAKES_SHORTCUTS: Cell<bool> = const { Cell::new(true) };
}

/// Restores the thread's earlier setting when it is dropped.
pub struct WithoutShortcuts(bool);

/// Makes this thread use only the general code.
#[must_use]
pub fn without_shortcuts() -> WithoutShortcuts {
    WithoutShortcuts(TAKES_SHORTCUTS.replace(false))
}

#[inline]
pub fn takes_shortcuts() -> bool {
    TAKES_SHORTCUTS.get()
}

impl Drop for WithoutShortcuts {
    fn drop(&mut self) {
        TAKES_SHORTCUTS.set(self.0);
    }
}
