//! The connections that others have made. Clients, administrators and nodes have separate places.
//! This module also decides which connection is closed when there are no more places.
//!
//! When clients have no place left, the name with the most connections loses the one that has been
//! idle longest. So a client with many idle connections loses its own, and never keeps another
//! client out. A limit for each name would achieve the same, but would hinder many processes that
//! share one certificate while there are free places. A busy connection is closed only for a name
//! that has fewer connections.
//!
//! The requests of one name are limited too, over all of its connections:
//! [`Bounds::requests_per_client_max`].

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quinn::Connection;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::bounds::Bounds;
use super::close::Close;
use super::name::Caller;
use super::refused::Cause;
use plimsoll_core::id::NodeId;
use plimsoll_core::role::Role;

/// The connections that others have made.
pub(super) struct Places {
    clients_max: usize,
    administrators_max: usize,
    connections_per_node_max: usize,
    requests_per_client_max: usize,
    began: Instant,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    /// The connections of clients and administrators, by the connection's number.
    guests: BTreeMap<usize, Guest>,
    /// The connections of nodes, by node, the oldest first.
    nodes: BTreeMap<NodeId, VecDeque<Connection>>,
}

struct Guest {
    caller: Caller,
    connection: Connection,
    work: Arc<Work>,
}

/// The requests of a connection.
pub(super) struct Work {
    began: Instant,
    /// How many of its requests are being worked on.
    under_way: AtomicUsize,
    /// When its last request ended, in milliseconds after `began`.
    idle_since_ms: AtomicU64,
    /// The places for requests, which all connections of one name share.
    share: Arc<Semaphore>,
}

impl Work {
    fn new(began: Instant, share: Arc<Semaphore>) -> Arc<Self> {
        Arc::new(Self {
            began,
            under_way: AtomicUsize::new(0),
            idle_since_ms: AtomicU64::new(began.elapsed().as_millis() as u64),
            share,
        })
    }

    /// Waits until the caller may have another request worked on. Returns how many of `requests` it
    /// may have, which count until they [end](Work::end).
    pub(super) async fn begin(&self, requests: usize) -> usize {
        let first = self.share.acquire().await;
        first.expect("the semaphore is never closed").forget();
        let begun = 1 + self.share.forget_permits(requests - 1);
        self.under_way.fetch_add(begun, Ordering::AcqRel);
        begun
    }

    pub(super) fn end(&self, requests: usize) {
        let now_ms = self.began.elapsed().as_millis() as u64;
        self.idle_since_ms.store(now_ms, Ordering::Release);
        self.under_way.fetch_sub(requests, Ordering::AcqRel);
        self.share.add_permits(requests);
    }
}

/// The place of a connection. Dropping this value frees the place.
pub(super) struct Place {
    places: Arc<Places>,
    connection: Connection,
    caller: Caller,
    pub(super) work: Arc<Work>,
}

impl Places {
    pub(super) fn new(bounds: &Bounds) -> Arc<Self> {
        Arc::new(Self {
            clients_max: bounds.clients_max,
            administrators_max: bounds.administrators_max,
            connections_per_node_max: bounds.connections_per_node_max,
            requests_per_client_max: bounds.requests_per_client_max,
            began: Instant::now(),
            taken: Mutex::default(),
        })
    }

    /// How many connections clients and administrators have, and how many nodes have.
    pub(super) fn count(&self) -> (usize, usize) {
        let taken = self.taken();
        (taken.guests.len(), taken.nodes.values().map(VecDeque::len).sum())
    }

    /// The source address of a node's newest connection. A node calls and listens on one socket.
    pub(super) fn source_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.taken().nodes.get(&node)?.back().map(Connection::remote_address)
    }

    /// Gives a connection a place. If there is none left, another connection may be closed for it.
    /// Returns an error if no connection has to give way to this caller.
    pub(super) fn take(self: &Arc<Self>, connection: &Connection, caller: Caller) -> Result<Place, Cause> {
        let mut taken = self.taken();
        let work = match caller {
            Caller::Node(node) => {
                self.take_as_node(&mut taken, connection, node);
                Work::new(self.began, Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)))
            }
            _ => self.take_as_client(&mut taken, connection, &caller)?,
        };
        drop(taken);
        Ok(Place {
            places: Arc::clone(self),
            connection: connection.clone(),
            caller,
            work,
        })
    }

    fn take_as_node(&self, taken: &mut Taken, connection: &Connection, node: NodeId) {
        let connections = taken.nodes.entry(node).or_default();
        connections.push_back(connection.clone());
        if connections.len() > self.connections_per_node_max
            && let Some(oldest) = connections.pop_front()
        {
            Close::Replaced.apply(&oldest);
        }
    }

    fn take_as_client(&self, taken: &mut Taken, connection: &Connection, caller: &Caller) -> Result<Arc<Work>, Cause> {
        let is_administrator = caller.role() == Role::Admin;
        let places = match is_administrator {
            true => self.administrators_max,
            false => self.clients_max,
        };
        let is_of_kind = |guest: &&Guest| (guest.caller.role() == Role::Admin) == is_administrator;
        if taken.guests.values().filter(is_of_kind).count() >= places {
            let standing = taken.guests.iter().filter(|(_, guest)| is_of_kind(guest));
            let standing = standing
                .map(|(number, guest)| Standing::of(*number, guest))
                .collect::<Vec<_>>();
            let number = who_gives_way(&standing, caller).ok_or(Cause::TooManyConnections)?;
            if let Some(guest) = taken.guests.remove(&number) {
                tracing::info!(leaves = %guest.caller, comes = %caller, "too many clients: evicting a connection");
                Close::GaveWay.apply(&guest.connection);
            }
        }
        let same = taken.guests.values().find(|guest| guest.caller == *caller);
        let share = same.map(|guest| Arc::clone(&guest.work.share));
        let share = share.unwrap_or_else(|| Arc::new(Semaphore::new(self.requests_per_client_max)));
        let work = Work::new(self.began, share);
        let guest = Guest {
            caller: caller.clone(),
            connection: connection.clone(),
            work: Arc::clone(&work),
        };
        taken.guests.insert(connection.stable_id(), guest);
        Ok(work)
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let number = self.connection.stable_id();
        let mut taken = self.places.taken();
        match self.caller {
            Caller::Node(node) => {
                if let Some(connections) = taken.nodes.get_mut(&node) {
                    connections.retain(|other| other.stable_id() != number);
                    if connections.is_empty() {
                        taken.nodes.remove(&node);
                    }
                }
            }
            // A connection that gave way has no place any more.
            _ => drop(taken.guests.remove(&number)),
        }
    }
}

/// What decides whether a connection gives way.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Standing {
    number: usize,
    caller: Caller,
    is_at_work: bool,
    idle_since_ms: u64,
}

impl Standing {
    fn of(number: usize, guest: &Guest) -> Self {
        Self {
            number,
            caller: guest.caller.clone(),
            is_at_work: guest.work.under_way.load(Ordering::Acquire) > 0,
            idle_since_ms: guest.work.idle_since_ms.load(Ordering::Acquire),
        }
    }
}

/// Returns the connection that gives way to another one of `comes`; `None` if the new one must go
/// itself.
fn who_gives_way(standing: &[Standing], comes: &Caller) -> Option<usize> {
    let mut counts: BTreeMap<&Caller, usize> = BTreeMap::from([(comes, 1)]);
    for one in standing {
        *counts.entry(&one.caller).or_default() += 1;
    }
    let most = counts.values().copied().max()?;
    let may_push = counts[comes] < most;
    let candidates = standing.iter().filter(|one| counts[&one.caller] == most);
    let candidates = candidates.filter(|one| may_push || !one.is_at_work);
    let first = candidates.min_by_key(|one| (one.is_at_work, one.idle_since_ms, one.number))?;
    Some(first.number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(name: &str) -> Caller {
        Caller::Writer(name.parse().unwrap())
    }

    /// Connections in the order of their numbers: the client's name, whether it is at work, and
    /// since when it is idle.
    fn standing(all: &[(&str, bool, u64)]) -> Vec<Standing> {
        let all = all.iter().enumerate();
        all.map(|(number, &(name, is_at_work, idle_since_ms))| Standing {
            number,
            caller: writer(name),
            is_at_work,
            idle_since_ms,
        })
        .collect()
    }

    #[test]
    fn whoever_has_the_most_gives_way_by_what_was_idle_longest() {
        let all = standing(&[
            ("ann", false, 1),
            ("bob", false, 9),
            ("bob", false, 5),
            ("bob", true, 2),
        ]);
        assert_eq!(who_gives_way(&all, &writer("cid")), Some(2));
        assert_eq!(who_gives_way(&all, &writer("bob")), Some(2), "its own");
    }

    #[test]
    fn who_is_at_work_gives_way_to_a_smaller_one_alone() {
        let busy = standing(&[("bob", true, 9), ("bob", true, 5), ("ann", true, 1)]);
        assert_eq!(who_gives_way(&busy, &writer("cid")), Some(1));
        assert_eq!(who_gives_way(&busy, &writer("ann")), None, "it would have as many");
        assert_eq!(who_gives_way(&busy, &writer("bob")), None);
        let equal = standing(&[("ann", true, 1), ("bob", false, 9)]);
        assert_eq!(who_gives_way(&equal, &writer("cid")), Some(1));
        assert_eq!(who_gives_way(&[], &writer("cid")), None);
    }
}
