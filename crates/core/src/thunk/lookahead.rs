//! When a loop that gets many rows [announces](super::View::announce) the next ones. That is only
//! worth its cost once a read has waited for the disk.

use std::cell::Cell;

/// How many rows are announced at once.
const ANNOUNCED: usize = 128;

thread_local! {
    /// Whether this thread has waited for the disk since a loop last asked.
    static HAS_WAITED: Cell<bool> = const { Cell::new(false) };
}

pub fn note_wait() {
    HAS_WAITED.set(true);
}

/// How many items of one loop are announced or passed.
#[derive(Default)]
pub struct Lookahead(usize);

impl Lookahead {
    /// The items to announce before the loop comes to `items[next]`, if any.
    #[inline]
    pub fn due<'a, T>(&mut self, items: &'a [T], next: usize) -> Option<&'a [T]> {
        (next + 1 < items.len() && HAS_WAITED.try_with(Cell::get) == Ok(true) && next >= self.0).then(|| {
            HAS_WAITED.set(false);
            self.0 = items.len().min(next + ANNOUNCED);
            &items[next..self.0]
        })
    }
}
