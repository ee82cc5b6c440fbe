//! The queue of events. They are ordered by time, and within one moment by the order in which they
//! were added.
//!
//! Entries are small and are copied. The data of an event is in a [`Slab`] beside the queue, whose
//! places are reused.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// Future events.
#[derive(Clone, Debug)]
pub(crate) struct Queue<E> {
    heap: BinaryHeap<Entry<E>>,
    sequence: u64,
}

#[derive(Clone, Copy, Debug)]
struct Entry<E> {
    time_us: u64,
    sequence: u64,
    event: E,
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<E> Eq for Entry<E> {}

impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Entry<E> {
    /// Reversed, because the heap returns its greatest entry first.
    fn cmp(&self, other: &Self) -> Ordering {
        // One number is compared without a branch, which the processor could not predict.
        let rank = |entry: &Self| u128::from(entry.time_us) << 64 | u128::from(entry.sequence);
        rank(other).cmp(&rank(self))
    }
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            sequence: 0,
        }
    }
}

impl<E: Copy> Queue<E> {
    /// Adds an event that happens at `time_us`.
    pub(crate) fn push(&mut self, time_us: u64, event: E) {
        self.sequence += 1;
        let sequence = self.sequence;
        self.heap.push(Entry {
            time_us,
            sequence,
            event,
        });
    }

    /// Removes the first event, and returns it with its time.
    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        self.heap.pop().map(|entry| (entry.time_us, entry.event))
    }

    /// Like [`Queue::pop`], unless the first event comes after `until_us`.
    pub(crate) fn pop_until(&mut self, until_us: u64) -> Option<(u64, E)> {
        if self.next_us()? > until_us { None } else { self.pop() }
    }

    /// The time of the first event.
    pub(crate) fn next_us(&self) -> Option<u64> {
        self.heap.peek().map(|entry| entry.time_us)
    }
}

/// Values that each have a small number. The numbers of removed values are used again.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    places: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            places: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slab<T> {
    /// Adds a value, and returns its number.
    pub(crate) fn insert(&mut self, thing: T) -> u32 {
        match self.free.pop() {
            Some(place) => {
                self.places[place as usize] = Some(thing);
                place
            }
            None => {
                self.places.push(Some(thing));
                (self.places.len() - 1) as u32
            }
        }
    }

    /// Removes and returns the value with this number.
    ///
    /// # Panics
    ///
    /// There is no such value: each number can be taken only once.
    pub(crate) fn take(&mut self, place: u32) -> T {
        let thing = self.places[place as usize].take().expect("a number is taken once");
        self.free.push(place);
        thing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_workload::random::Seed;

    #[test]
    fn events_come_by_time_and_at_one_time_in_order_of_putting_in() {
        let mut random = Seed(1).stream("queue");
        let mut queue = Queue::default();
        let mut expected = Vec::new();
        for number in 0..1_000_u32 {
            let time_us = random.below(50);
            queue.push(time_us, number);
            expected.push((time_us, number));
        }
        expected.sort_unstable();
        let mut taken = Vec::new();
        while let Some(next_us) = queue.next_us() {
            let event = queue.pop().unwrap();
            assert_eq!(event.0, next_us);
            taken.push(event);
        }
        assert_eq!(taken, expected);
        assert!(queue.heap.is_empty());
    }

    #[test]
    fn places_are_used_again() {
        let mut slab = Slab::default();
        let (a, b) = (slab.insert("a"), slab.insert("b"));
        assert_eq!(slab.take(a), "a");
        assert_eq!(slab.insert("c"), a);
        assert_eq!((slab.take(b), slab.free.len()), ("b", 1));
    }
}
