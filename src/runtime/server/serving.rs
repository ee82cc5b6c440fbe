//! What the endpoint of a node serves: its replica, and what the node knows beside it.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use super::neighbours::Neighbours;
use crate::net::Caller;
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::ReplicaHandle;
use crate::runtime::process::Process;
use crate::runtime::time::Clocks;
use plimsoll_core::id::NodeId;
use plimsoll_core::key::Value;
use plimsoll_core::limits::{LEASED_SNAPSHOT_AGE_MAX, VERSION_RETENTION};
use plimsoll_core::time::Hlc;
use plimsoll_engine::client::failover::PAUSE;
use plimsoll_engine::engine::{Answer, Budget, Call};
use plimsoll_engine::executor::{Journal, JournalCursor, JournalPage, WeakJournal};
use plimsoll_engine::replica::Genesis;

/// About how many bytes of journalled results go into one answer.
const RESULTS_BYTES: usize = 1 << 20;

/// Bytes of frames that may wait for a replica, however large its budget.
const FRAMES_BYTES_MAX: usize = 256 << 20;

/// What the endpoint of a node serves.
pub(crate) struct Served {
    pub(crate) replica: ReplicaHandle,
    pub(crate) code: Arc<Code>,
    pub(crate) neighbours: Arc<Neighbours>,
    pub(crate) process: Arc<Process>,
    pub(crate) clocks: Clocks,
    /// Bytes of frames that may wait for the replica.
    pub(crate) frames_bytes: u32,
    /// Set once the replica has started.
    pub(crate) started: OnceLock<(Genesis, WeakJournal)>,
    /// The encoded layout, which is set before that if there are groups.
    pub(crate) layout: OnceLock<Value>,
    /// The first members that the node proposes until then.
    pub(crate) proposed: OnceLock<Vec<NodeId>>,
    pub(crate) serving: Once,
}

impl Served {
    pub(crate) fn new(
        replica: ReplicaHandle,
        code: Arc<Code>,
        neighbours: Arc<Neighbours>,
        process: Arc<Process>,
        clocks: Clocks,
        budget: Budget,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica,
            code,
            neighbours,
            process,
            clocks,
            frames_bytes: (2 * budget.in_flight_bytes()).min(FRAMES_BYTES_MAX) as u32,
            started: OnceLock::new(),
            layout: OnceLock::new(),
            proposed: OnceLock::new(),
            serving: Once::new(),
        })
    }

    pub(crate) fn on_started(&self, genesis: Genesis, journal: &Journal) {
        self.started.get_or_init(|| (genesis, journal.downgrade()));
    }

    /// Keeps a snapshot for another [`VERSION_RETENTION`], and returns whether it does. Each lease
    /// ends by itself, so a client that has died holds nothing.
    pub(crate) async fn lease(&self, at: Hlc, permit: OwnedSemaphorePermit) -> bool {
        let age_ms = |now_ms: u64| now_ms.saturating_sub(at.unix_millis());
        let age = self.replica.clock.unix_millis().map(age_ms).map(Duration::from_millis);
        let (Some(reader), Some(age)) = (self.replica.lessor.get(), age) else {
            return false;
        };
        if age > LEASED_SNAPSHOT_AGE_MAX {
            return false;
        }
        let leasing = async {
            loop {
                match reader.lease(at) {
                    Some(leased) => return leased,
                    None => sleep(PAUSE).await,
                }
            }
        };
        let Ok(Ok(leases)) = timeout(VERSION_RETENTION, leasing).await else {
            return false;
        };
        tokio::spawn(async move {
            sleep(VERSION_RETENTION).await;
            drop((leases, permit));
        });
        true
    }

    /// The results in the journal. Only members get them, and none of a replica that has diverged.
    pub(crate) async fn results(&self, caller: &Caller, above: Hlc, from: JournalCursor) -> Option<JournalPage> {
        let Ok(Answer::Inspected(status)) = self.replica.calls.send(Call::Inspect).ok()?.await else {
            return None;
        };
        let is_member = matches!(caller, Caller::Node(node) if status.members.contains(node));
        if !is_member || status.divergence.is_some() {
            return Some(JournalPage::default());
        }
        let journal = self.started.get()?.1.upgrade();
        // This must not wait on the event loop. The member asks again.
        crate::blocking::try_run(move || journal.page(above, from, RESULTS_BYTES))
            .await?
            .ok()
    }
}
