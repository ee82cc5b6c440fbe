//! Whom to ask for an item that several peers may have.
//!
//! The likeliest holder is asked first, and after a timeout all of them are. Asking in turn would
//! cost a timeout for each peer that is dead, deaf or without the item, and no ranking can know
//! which those are. Transfers of many pieces keep to one source instead: see `replay` and
//! `transfer`.

/// The requests for one item, since the last one that was answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Asking {
    unanswered: u32,
    /// Whether the next request goes to all although none has timed out.
    is_urgent: bool,
}

impl Asking {
    /// For an item that the whole cluster waits for, and of which no holder is known. A wrong guess
    /// would cost more than the copies do, so even the first request goes to all.
    pub fn urgent() -> Self {
        Self {
            unanswered: 0,
            is_urgent: true,
        }
    }

    /// Counts a request, and returns the peers that get it. `holders` begins with the likeliest.
    pub fn ask<'a, T>(&mut self, holders: &'a [T]) -> &'a [T] {
        let has_timed_out = self.unanswered > 0;
        self.unanswered = self.unanswered.saturating_add(1);
        if std::mem::take(&mut self.is_urgent) || has_timed_out {
            return holders;
        }
        &holders[..holders.len().min(1)]
    }

    /// Notes that some of the item has come, or that another item is wanted.
    pub fn reset(&mut self) {
        self.unanswered = 0;
    }

    /// How many requests in a row have brought nothing.
    pub fn unanswered(self) -> u32 {
        self.unanswered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_holders_are_asked_from_the_first_timeout_until_an_answer() {
        let mut asking = Asking::default();
        assert_eq!(asking.ask(&[3, 1, 2]), [3]);
        assert_eq!(asking.ask(&[3, 1, 2]), [3, 1, 2]);
        assert_eq!(asking.ask(&[3, 1, 2]), [3, 1, 2]);
        asking.reset();
        assert_eq!(asking.ask(&[1, 2]), [1]);
    }

    #[test]
    fn only_the_first_piece_of_an_urgent_item_is_asked_of_all_at_once() {
        let mut asking = Asking::urgent();
        asking.reset();
        assert_eq!(asking.ask(&[3, 1, 2]), [3, 1, 2]);
        asking.reset();
        assert_eq!(asking.ask(&[3, 1, 2]), [3]);
    }
}
