//! The bytes of the bodies that are on their way in or out, within the node's memory budget.
//!
//! Nothing waits here. A body that does not fit takes the memory of stalled transfers, and is
//! refused if that is not enough. The bytes of each transfer lie in this table, so that they are
//! freed at once even if the task that owns them is blocked on its socket.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::problem::Problem;
use crate::quota::{Quota, Usage};

/// Smaller bodies are not counted. The number of connections bounds them.
pub(crate) const COUNTED_FROM: usize = 4 << 10;

/// Larger bodies leave a quarter of the memory to the others.
const LARGE_FROM: usize = 256 << 10;

/// The memory for bodies, shared by all listeners of a server.
#[derive(Debug)]
pub(crate) struct Flight {
    bytes_max: usize,
    stalled_after: Duration,
    table: Mutex<Table>,
    refusals: AtomicU64,
    /// The bytes of results and changes that streams have got, and have not made into events yet.
    unconverted: Arc<Quota>,
}

#[derive(Debug, Default)]
struct Table {
    /// The sum of what the transfers are charged.
    used: usize,
    transfers: BTreeMap<u64, Transfer>,
    next_id: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Transfer {
    charged: usize,
    pub(crate) bytes: Vec<u8>,
    /// When the client last made progress; `None` while the server is not waiting for the client.
    pub(crate) moved_at: Option<Instant>,
}

/// How much a body needs the memory that it asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// It can do without, as a page that can end early.
    Optional,
    /// It is a result behind the event that a slow client is reading. These leave room for events.
    Queued,
    /// It is the next event of a stream. These leave room for requests.
    Event,
    /// Its request is refused without.
    Required,
    /// It cannot be refused any more, as the output of a transaction that has committed.
    Unconditional,
}

/// A body's share of the memory, until this is dropped or the transfer is cut off as stalled.
#[derive(Debug)]
pub(crate) struct Held {
    flight: Arc<Flight>,
    id: u64,
}

impl Flight {
    pub(crate) fn new(bytes_max: usize, stalled_after: Duration) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            stalled_after,
            table: Mutex::default(),
            refusals: AtomicU64::new(0),
            unconverted: Quota::new(2 * bytes_max),
        })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a transfer, which is charged nothing yet.
    pub(crate) fn begin(self: &Arc<Self>) -> Held {
        let mut table = self.table();
        let id = table.next_id;
        table.next_id += 1;
        table.transfers.insert(id, Transfer::default());
        let flight = Arc::clone(self);
        Held { flight, id }
    }

    /// Checks that a response of this size fits. It is charged when it is sent.
    pub(crate) fn check(self: &Arc<Self>, bytes: usize) -> Result<(), Problem> {
        self.hold(bytes, Need::Required).map(drop)
    }

    /// Charges so many bytes, unless they are too few to be counted.
    pub(crate) fn hold(self: &Arc<Self>, bytes: usize, need: Need) -> Result<Option<Held>, Problem> {
        let held = (bytes >= COUNTED_FROM).then(|| self.begin());
        held.map(|held| held.charge(bytes, need).map(|()| held)).transpose()
    }

    /// Counts what a stream has yet to convert. Queries may produce results faster than any number
    /// of clients can be sent them.
    pub(crate) fn hold_unconverted(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Problem> {
        let limit = self.unconverted.limit;
        let counted = if bytes >= COUNTED_FROM { bytes.min(limit) } else { 0 };
        self.unconverted.take(counted as u32).ok_or_else(|| {
            Problem::busy(&format!(
                "results that wait to be sent have reached this node's limit of {limit} bytes; retry later or at \
                 another node, or raise --memory"
            ))
        })
    }

    /// How long a client may keep the server waiting before it counts as slow.
    pub(crate) fn stalled_after(&self) -> Duration {
        self.stalled_after
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            used: self.table().used,
            limit: self.bytes_max,
            refusals: self.refusals.load(Ordering::Relaxed),
        }
    }

    /// Checks that responses which could not be refused have not taken far more than there is.
    pub(crate) fn check_overdraft(&self) -> Result<(), Problem> {
        let fits = self.reduce(&mut self.table(), 2 * self.bytes_max, None);
        fits.then_some(()).ok_or_else(|| self.full())
    }

    /// Cuts off stalled transfers, the longest stalled first, until at most `target` bytes are used.
    /// Returns whether that was reached.
    fn reduce(&self, table: &mut Table, target: usize, spared: Option<u64>) -> bool {
        while table.used > target {
            let others = table.transfers.iter().filter(|(id, _)| Some(**id) != spared);
            let slowest = others.filter_map(|(id, other)| Some((other.moved_at?, *id))).min();
            match slowest.filter(|(moved_at, _)| moved_at.elapsed() >= self.stalled_after) {
                Some((_, id)) => table.remove(id),
                None => return false,
            }
        }
        true
    }

    fn full(&self) -> Problem {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        Problem::busy(&format!(
            "the memory for HTTP bodies ({} MiB) is in use; retry later or at another node, or raise --memory",
            self.bytes_max >> 20
        ))
    }
}

impl Table {
    fn remove(&mut self, id: u64) {
        self.used -= self.transfers.remove(&id).map_or(0, |transfer| transfer.charged);
    }
}

impl Held {
    /// Raises the charge to `bytes` in all.
    pub(crate) fn charge(&self, bytes: usize, need: Need) -> Result<(), Problem> {
        let (flight, mut table) = (&self.flight, self.flight.table());
        let charged = table.transfers.get(&self.id).ok_or_else(cut_off)?.charged;
        if bytes <= charged {
            return Ok(());
        }
        let half = flight.bytes_max / 2;
        let limit = match need {
            Need::Optional if bytes > LARGE_FROM => half,
            Need::Required if bytes > LARGE_FROM => half + half / 2,
            Need::Queued => half / 2,
            Need::Event => half + bytes.min(half / 2),
            _ => flight.bytes_max,
        };
        // A body that is larger than the limit still has its turn when the others take little.
        let others_max = limit.saturating_sub(bytes.min(half));
        if !flight.reduce(&mut table, others_max + charged, Some(self.id)) && need != Need::Unconditional {
            return Err(flight.full());
        }
        table.used += bytes - charged;
        table.transfers.get_mut(&self.id).expect("it was spared").charged = bytes;
        Ok(())
    }

    /// Works on the transfer, unless it was cut off.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Transfer) -> T) -> Result<T, Problem> {
        let mut table = self.flight.table();
        table.transfers.get_mut(&self.id).map(work).ok_or_else(cut_off)
    }
}

fn cut_off() -> Problem {
    Problem::busy("the body stalled while other requests needed its memory; send it again")
}

impl Drop for Held {
    fn drop(&mut self) {
        self.flight.table().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn hold(flight: &Arc<Flight>, bytes: usize, need: Need) -> Option<Held> {
        let held = flight.begin();
        held.charge(bytes, need).ok().map(|()| held)
    }

    #[test]
    fn large_bodies_leave_memory_for_small_ones_and_all_of_it_comes_back() {
        let flight = Flight::new(16 * MIB, Duration::MAX);
        let fill = |bytes, need| std::iter::from_fn(|| hold(&flight, bytes, need)).collect::<Vec<_>>();
        let held = [
            fill(MIB, Need::Optional),
            fill(MIB, Need::Required),
            fill(MIB / 4, Need::Required),
        ];
        assert_eq!(held.each_ref().map(Vec::len), [8, 4, 16]);
        assert!(flight.check(COUNTED_FROM).is_err() && flight.check(COUNTED_FROM - 1).is_ok());

        assert!(flight.check_overdraft().is_ok());
        let output = hold(&flight, 17 * MIB, Need::Unconditional).unwrap();
        assert!(flight.check_overdraft().is_err());
        drop((held, output));
        assert_eq!(flight.table().used, 0);
        assert!(flight.table().transfers.is_empty());
        assert!(flight.check(30 * MIB).is_ok(), "it fits when it is alone");
    }

    #[test]
    fn queued_results_leave_memory_for_events_and_those_for_requests() {
        let flight = Flight::new(16 * MIB, Duration::MAX);
        let fill = |bytes, need| std::iter::from_fn(|| hold(&flight, bytes, need)).collect::<Vec<_>>();
        let held = [Need::Queued, Need::Event, Need::Required].map(|need| fill(MIB / 4, need));
        assert_eq!(held.each_ref().map(Vec::len), [16, 17, 31]);
    }

    #[test]
    fn only_as_many_stalled_transfers_are_cut_off_as_a_body_needs() {
        let flight = Flight::new(16 * MIB, Duration::ZERO);
        let held = [(); 3].map(|()| hold(&flight, 4 * MIB, Need::Required).unwrap());
        for waiting in &held[1..] {
            waiting.with(|it| it.moved_at = Some(Instant::now())).unwrap();
        }
        let alive = || held.each_ref().map(|held| held.with(|_| ()).is_ok());
        let _new = hold(&flight, MIB, Need::Required).unwrap();
        assert_eq!(alive(), [true, false, true]);
        assert!(hold(&flight, 8 * MIB, Need::Required).is_none());
        assert!(alive()[0], "the server is working on it");
    }
}
