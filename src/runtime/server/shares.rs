//! The clients of a node: what the replica holds for each, and how their transactions wait for
//! admission.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use plimsoll_core::record::Submitted;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep_until, timeout};

use super::leases::Leases;
use crate::net::Caller;
use crate::runtime::mail::calls::Calls;
use crate::runtime::time::Clocks;
use plimsoll_core::id::TransactionId;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Content, Settlement};
use plimsoll_engine::engine::{Answer, Call, ClientShare, Intent, NotLetIn, Ticket};
use plimsoll_engine::executor::Known;
use plimsoll_protocol::Refusal;

/// How long a transaction waits for admission. After that it is refused: so its caller knows that
/// nothing has happened, and may ask another node.
const DOOR_PATIENCE: Duration = Duration::from_secs(5);

/// How many stored outcomes are sent to one client at a time. Each may take a megabyte, and the
/// replica does not count them among its answers.
const OUTCOMES_AT_ONCE: usize = 8;

/// Each client name that has connections here. More connections do not give a name a larger share.
#[derive(Default)]
pub(super) struct Shares(Mutex<BTreeMap<Caller, Weak<Client>>>);

/// One client, over all of its connections.
pub(super) struct Client {
    pub(super) share: Arc<ClientShare>,
    /// Held by the transaction that asks for the next admission. The others wait for it in the
    /// order in which they came.
    turn: tokio::sync::Mutex<()>,
    /// One permit for each stored outcome that is on its way to the client.
    pub(super) outcomes: Arc<Semaphore>,
    pub(super) leases: Leases,
}

impl Default for Client {
    fn default() -> Self {
        Self {
            share: Arc::default(),
            turn: tokio::sync::Mutex::default(),
            outcomes: Arc::new(Semaphore::new(OUTCOMES_AT_ONCE)),
            leases: Leases::default(),
        }
    }
}

/// The result of asking for admission.
pub(super) enum Door {
    /// The transaction is admitted.
    Open(Ticket),
    /// The transaction has ended meanwhile.
    Settled(Settlement, OwnedSemaphorePermit),
    /// The replica takes no transaction, or this one would have to wait too long. Nothing has
    /// happened.
    Refused(Refusal),
}

impl Shares {
    /// Returns the client of this caller.
    pub(super) fn of(&self, caller: &Caller) -> Arc<Client> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(caller).and_then(Weak::upgrade) {
            return client;
        }
        clients.retain(|_, client| client.strong_count() > 0);
        let client = Arc::default();
        clients.insert(caller.clone(), Arc::downgrade(&client));
        client
    }
}

impl Client {
    /// Waits until a transaction is admitted. Each waiting request holds its memory, for which its
    /// connection has [a bound](crate::net::Bounds).
    ///
    /// A client that waits for long also asks other nodes, under the same id. So a transaction that
    /// has waited is looked up. If it has ended elsewhere, its caller gets that outcome here,
    /// at no further cost.
    pub(super) async fn enter(
        &self,
        calls: &Calls,
        (id, call): (TransactionId, &Submitted),
        registry: &Registry,
        clocks: Clocks,
    ) -> Door {
        let intent = Intent::of(call);
        let ask = || match calls.enter(&intent, clocks.now()) {
            Ok(ticket) => Ok(Door::Open(ticket)),
            Err(NotLetIn::Refused(refusal)) => Ok(Door::Refused(refusal)),
            Err(NotLetIn::Until(at)) => Err(clocks.moment(at).into()),
        };
        if let Ok(answer) = ask() {
            return answer;
        }
        let waiting = async {
            let content = [Some(call.content()), registry.content_by_name(call)];
            // Without a permit the transaction is submitted, which gives the same outcome.
            let settled = |settlement| {
                Some(Door::Settled(
                    settlement,
                    Arc::clone(&self.outcomes).try_acquire_owned().ok()?,
                ))
            };
            let turn = self.turn.lock().await;
            let mut asked = ask();
            if asked.is_err()
                && let Some(door) = end_elsewhere(calls, id, content).await.and_then(settled)
            {
                return door;
            }
            let door = loop {
                match asked {
                    Ok(door) => break door,
                    Err(at) => sleep_until(at).await,
                }
                asked = ask();
            };
            // The next in line does not wait for the look-up, which passes two threads.
            drop(turn);
            // If the transaction has ended meanwhile, its ticket is given back.
            let settlement = end_elsewhere(calls, id, content).await;
            settlement.and_then(settled).unwrap_or(door)
        };
        let answer = Box::pin(timeout(DOOR_PATIENCE, waiting)).await;
        answer.unwrap_or(Door::Refused(Refusal::ShareSpent))
    }
}

/// Returns the outcome of a transaction that was also submitted at another node, if this replica
/// has evaluated it.
async fn end_elsewhere(calls: &Calls, id: TransactionId, content: [Option<Content>; 2]) -> Option<Settlement> {
    let Ok(Answer::Status(status)) = calls.send(Call::End(id)).ok()?.await else {
        return None;
    };
    match status.known {
        Known::Settled {
            effective,
            outcome,
            content: found,
        } if content.iter().flatten().any(|own| found.may_be(*own)) => Some(Settlement {
            // The bound at which the outcome was found: the transaction has no record of its own
            // here.
            record: Timestamp::last_at(status.evaluated),
            id,
            effective,
            outcome,
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::mail::inbox::inbox;
    use plimsoll_core::thunk::Put;
    use plimsoll_core::transaction::ThunkId;

    #[tokio::test]
    async fn a_burst_of_a_new_thunk_is_let_in_together_once_its_cost_is_known() {
        let client = Arc::<Client>::default();
        let (replica, mut inbox) = inbox(plimsoll_core::id::NodeId::new(1), 100);
        let calls = replica.calls.of_client(Arc::clone(&client.share));
        let clocks = Clocks::start();
        let enter = |number| {
            let (client, calls) = (Arc::clone(&client), calls.clone());
            let (id, thunk) = (TransactionId::from_u128(number), ThunkId::of::<Put>());
            async move {
                client
                    .enter(
                        &calls,
                        (id, &Submitted::bare(thunk, Default::default())),
                        &Registry::new(),
                        clocks,
                    )
                    .await
            }
        };
        let Door::Open(mut first) = enter(0).await else {
            panic!("nothing is under way");
        };
        let burst: Vec<_> = (1..=20).map(|number| tokio::spawn(enter(number))).collect();
        // The first in line is looked up, as it has to wait.
        let looked_up = inbox.calls.recv().await;
        let held = first.end((1, true), 0, clocks.now().monotonic);
        drop((first, held, looked_up));
        // No look-up is answered before all are under way.
        let mut looked_up = Vec::new();
        while looked_up.len() < burst.len() {
            let next = timeout(DOOR_PATIENCE, inbox.calls.recv()).await;
            looked_up.push(next.expect("no transaction waits for the look-up of another"));
        }
        drop(looked_up);
        for entered in burst {
            assert!(matches!(entered.await, Ok(Door::Open(_))));
        }
    }

    #[test]
    fn connections_of_one_name_have_one_share_and_nothing_is_left_of_those_that_ended() {
        let shares = Shares::default();
        let client = |name: &str| Caller::Reader(name.parse().expect("a name"));
        let ann = shares.of(&client("ann"));
        assert!(Arc::ptr_eq(&ann, &shares.of(&client("ann"))));
        let bob = shares.of(&client("bob"));
        assert!(!Arc::ptr_eq(&ann, &bob));
        drop((ann, bob));
        let _carl = shares.of(&client("carl"));
        assert_eq!(shares.0.lock().expect("no panic").len(), 1);
    }
}
