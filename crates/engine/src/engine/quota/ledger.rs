//! The ledger of answers: it counts the bytes that a replica holds for callers that have not taken
//! them yet.
//!
//! The answers of a caller that reads slowly, or never, stay here. All answers together have a
//! bound, and one client may hold an eighth of what is free. So many clients that take nothing
//! still leave room for others. The more of them there are, the less each can hold.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::share::ClientShare;

/// One client may hold this fraction of the free bytes: one part in eight.
const SHARES: usize = 8;

/// Counts the bytes of answers. Readers add to it, and so does the engine for large outputs. So the
/// free room may shrink at any moment because of another answer.
#[derive(Debug)]
pub(crate) struct AnswerLedger {
    bytes_max: AtomicUsize,
    bytes: AtomicUsize,
}

/// The bytes of one answer. They count until this value is dropped. Drop it when the caller has the
/// answer.
#[derive(Debug, Default)]
#[must_use = "the bytes are free again when it is dropped"]
pub struct HeldBytes {
    held: Vec<Held>,
}

impl HeldBytes {
    /// How many bytes it holds.
    pub fn bytes(&self) -> usize {
        self.held.iter().map(|held| held.bytes).sum()
    }

    /// Joins the bytes of the parts of one answer.
    pub(crate) fn together(parts: Vec<Self>) -> Self {
        let held = parts.into_iter().flat_map(|part| part.held).collect();
        Self { held }
    }
}

#[derive(Debug)]
struct Held {
    ledger: Arc<AnswerLedger>,
    share: Option<Arc<ClientShare>>,
    bytes: usize,
}

impl AnswerLedger {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let (bytes_max, bytes) = (AtomicUsize::new(bytes_max), AtomicUsize::new(0));
        Arc::new(Self { bytes_max, bytes })
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    pub(crate) fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The bytes that an answer may have now. `share` is that of its client, if there is one.
    pub(crate) fn room(&self, share: Option<&Arc<ClientShare>>) -> usize {
        let free = self.bytes_max().saturating_sub(self.bytes());
        let own = share.map_or(0, |share| share.answers.load(Ordering::Relaxed));
        match share {
            Some(_) => (free / SHARES).saturating_sub(own),
            None => free,
        }
    }

    /// Counts an answer.
    pub(crate) fn hold(self: &Arc<Self>, share: Option<&Arc<ClientShare>>, bytes: usize) -> HeldBytes {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(share) = share {
            share.answers.fetch_add(bytes, Ordering::Relaxed);
        }
        let held = Held {
            ledger: Arc::clone(self),
            share: share.cloned(),
            bytes,
        };
        HeldBytes { held: vec![held] }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.ledger.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(share) = &self.share {
            share.answers.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

/// The held bytes are no part of what an answer says.
impl PartialEq for HeldBytes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_take_nothing_leave_room_for_others_and_the_later_ones_get_less() {
        const BYTES: usize = 1 << 20;
        let ledger = AnswerLedger::new(BYTES);
        let (mut held, mut last) = (Vec::new(), BYTES / 8);
        for clients in 1..=16 {
            let share = Arc::<ClientShare>::default();
            // Each client takes as much as it can, in small answers, and frees nothing.
            while ledger.room(Some(&share)) >= 100 {
                held.push(ledger.hold(Some(&share), 100));
            }
            let own = share.answers.load(Ordering::Relaxed);
            assert!(0 < own && own <= last, "the last of {clients} has {own}, after {last}");
            assert!(ledger.room(None) > 7 * own, "{clients} leave {}", ledger.room(None));
            last = own;
        }
        assert!(ledger.room(None) > BYTES / 8, "{}", ledger.room(None));
        drop(held);
        assert_eq!(ledger.room(None), BYTES);
    }
}
