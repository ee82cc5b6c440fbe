//! Buffers that a thread uses again, because growing new ones would cost more than filling them.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

/// A thread's unused values of one type. A write has up to two in use at once: the old and the new
/// entries of a row, or the writers of a row and of an entry.
pub(crate) struct Spares<T>([Cell<Option<Box<T>>>; 2]);

impl<T> Spares<T> {
    pub(crate) const fn new() -> Self {
        Self([Cell::new(None), Cell::new(None)])
    }
}

pub(crate) trait Reusable: Default + 'static {
    /// Uses this thread's spares. Returns `None` while the thread exits.
    fn with_spares<R>(work: impl FnOnce(&Spares<Self>) -> R) -> Option<R>;

    /// Whether its buffers are small enough to be kept.
    fn is_small(&self) -> bool;

    /// Makes it equal to the default, apart from the capacity of its buffers.
    fn clear(&mut self);
}

/// A value that starts as the default, and becomes one of its thread's spares when it is dropped.
#[derive(Debug)]
pub(crate) struct Lent<T: Reusable>(Option<Box<T>>);

impl<T: Reusable> Default for Lent<T> {
    #[inline]
    fn default() -> Self {
        let spare = T::with_spares(|Spares([first, second])| first.take().or_else(|| second.take()));
        Self(Some(spare.flatten().unwrap_or_else(allocate)))
    }
}

#[cold]
fn allocate<T: Default>() -> Box<T> {
    Box::default()
}

impl<T: Reusable> Deref for Lent<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().expect("it is not being dropped")
    }
}

impl<T: Reusable> DerefMut for Lent<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_deref_mut().expect("it is not being dropped")
    }
}

impl<T: Reusable> Drop for Lent<T> {
    fn drop(&mut self) {
        let Some(mut used) = self.0.take_if(|used| used.is_small()) else {
            return;
        };
        used.clear();
        T::with_spares(|Spares([first, second])| {
            if let spare @ Some(_) = first.replace(Some(used)) {
                second.set(spare);
            }
        });
    }
}
