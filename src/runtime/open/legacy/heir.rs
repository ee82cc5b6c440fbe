//! Starts a node whose program is another one than in its last run.
//!
//! Earlier releases logged calls that name no build until a cluster's first switch. One replica may
//! have acknowledged such a call while the others have not evaluated it. So before a replica that
//! has seen no switch runs new code, it takes over the results in the journals of all others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use plimsoll_core::thunk::build::Build;
use plimsoll_engine::replica::provenance::{Program, Provenance};
use tokio::time::{sleep, timeout};

use crate::runtime::mail::inbox::{Event, ReplicaHandle};
use crate::runtime::open::takeover::{self, Former};
use crate::runtime::remote::wire::{Request, Response};
use crate::runtime::server::neighbours::Neighbours;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::machine;
use crate::runtime::setup::storage::{Opened, unless_full};
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::engine::{Answer, Call};
use plimsoll_engine::executor::{Journal, JournalCursor, WeakJournal};
use plimsoll_engine::replica::{Deployed, has_switched, unjournalled};
use plimsoll_store::disk::Disk;

/// How long a node waits for the results of the last members, once a majority has given theirs.
const PATIENCE: Duration = Duration::from_secs(5);

/// The pause before a member is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The longest pause between two looks at whether a former table definition has stopped evaluation.
const LOOK_AGAIN_MAX: Duration = Duration::from_secs(2);

/// A node with new code that has yet to get the results of the other members.
pub(in crate::runtime::open) struct Heir {
    code: Deployed,
    journal: Journal,
    disk: Arc<dyn Disk>,
    flushed: Hlc,
    members: Vec<NodeId>,
    /// The thunks of the table definitions that the node had before.
    replaced: BTreeSet<ThunkId>,
}

/// Prepares a node for the code of this program. If there is an heir, the replica
/// must evaluate nothing before it is done.
pub(in crate::runtime::open) fn to_one(
    store: &mut Opened,
    first_members: &[NodeId],
    registry: &Registry,
    stand_in: Option<Build>,
) -> Result<Option<Heir>, OpenError> {
    let members = store.recovered.members().unwrap_or(first_members).to_vec();
    if members == [store.identity.node] {
        let members_upto = store.recovered.last_leave(first_members);
        return takeover::of_all(std::slice::from_mut(store), registry, Former { members_upto, stand_in })
            .map(|()| None);
    }
    let next = Provenance::new(
        Program::of(registry, machine::program()),
        store.recovered.ceiling(),
        BTreeSet::new(),
    );
    Provenance::load(&*store.disk)?.hand_over(next, &*store.disk, &mut store.notes)?;
    let (code, before) = (Deployed::of(registry, machine::build()), Deployed::load(&*store.disk)?);
    if code == before {
        return Ok(None);
    }
    // Behind the first switch each record says which build may run it.
    let has_switched =
        has_switched(&store.state) || !store.groups.is_empty() && store.groups.values().all(has_switched);
    if !before.has_thunks() || has_switched {
        unless_full(code.save(&*store.disk))?;
        return Ok(None);
    }
    let (edited, flushed) = (code.edited_since(&before), store.flushed());
    let at_risk = unjournalled(&store.recovered, &flushed, store.notes.journal())
        .filter(|(at, _)| at.hlc <= store.notes.unjournalled_upto())
        .map(|(_, transaction)| transaction.call.thunk.clone())
        .find(|thunk| edited.contains(thunk));
    if let Some(thunk) = at_risk {
        tracing::warn!(%thunk, "this thunk was edited, and the machine went down before all its results were on disk; results that no other member has are computed by the new code");
    }
    Ok(Some(Heir {
        replaced: code.tables_replaced_since(&before),
        code,
        journal: store.notes.journal().clone(),
        disk: Arc::clone(&store.disk),
        flushed: flushed.into_values().min().unwrap_or_default(),
        members,
    }))
}

impl Heir {
    /// Fetches the results, and then releases the replica. It ends early if the replica does.
    pub(in crate::runtime::open) async fn inherit(self, neighbours: Arc<Neighbours>, replica: ReplicaHandle) {
        tokio::select! {
            () = self.fetch_all(&neighbours) => {}
            () = replica.inbox.closed() => return,
        }
        let Self {
            code,
            disk,
            journal,
            replaced,
            ..
        } = self;
        // From here on, this must not keep the data directory open.
        let weak = journal.downgrade();
        drop(journal);
        if let Err(error) = crate::blocking::run(move || code.save(&*disk)).await {
            tracing::warn!(%error, "cannot note this program's thunks in the data directory");
        }
        let _ = replica.inbox.send(Event::Release).await;
        if !replaced.is_empty() {
            follow_replaced(&replaced, &weak, &neighbours, &replica).await;
        }
    }

    async fn fetch_all(&self, neighbours: &Neighbours) {
        let journal = self.journal.downgrade();
        let others = self.members.iter().filter(|member| **member != neighbours.own());
        let mut fetching: FuturesUnordered<_> = others
            .map(|member| fetch(*member, self.flushed, &journal, neighbours))
            .collect();
        // Without a majority nothing new can be evaluated anyway.
        while self.members.len() - fetching.len() < majority(self.members.len()) {
            fetching.next().await;
        }
        if timeout(PATIENCE, fetching.count()).await.is_err() {
            tracing::warn!(
                "starting with new code although a member is down; if only that member has evaluated a transaction, an edited thunk may give it another result"
            );
        }
    }
}

/// Takes over the results that `member` has above a bound.
async fn fetch(member: NodeId, above: Hlc, journal: &WeakJournal, neighbours: &Neighbours) {
    let mut from = Some(JournalCursor::default());
    while let Some(cursor) = from {
        match neighbours.ask(member, &Request::Results(above, cursor)).await {
            Some(Response::Results(page)) => {
                journal.upgrade().adopt(page.results);
                from = page.next;
            }
            _ => sleep(ASK_AGAIN).await,
        }
    }
}

/// Fetches results whenever one of the `replaced` thunks stops evaluation, until the replica ends.
///
/// The other members maintain a table under its former definition until they hear of the new one,
/// and may evaluate such a record only later. Unlike a thunk's old version, that definition cannot
/// stay registered.
async fn follow_replaced(
    replaced: &BTreeSet<ThunkId>,
    journal: &WeakJournal,
    neighbours: &Neighbours,
    replica: &ReplicaHandle,
) {
    let mut pause = ASK_AGAIN;
    while !replica.inbox.is_closed() {
        sleep(pause).await;
        pause = LOOK_AGAIN_MAX.min(pause + ASK_AGAIN);
        if let Ok(answer) = replica.calls.send(Call::Inspect)
            && let Ok(Answer::Inspected(status)) = answer.await
            && status.blocked.as_ref().is_some_and(|thunk| replaced.contains(thunk))
        {
            let others = status.members.iter().filter(|member| **member != status.node);
            let fetching: FuturesUnordered<_> = others
                .map(|member| fetch(*member, status.evaluated, journal, neighbours))
                .collect();
            // One member's results are enough, and another one may be down.
            let _ = timeout(LOOK_AGAIN_MAX, fetching.count()).await;
            pause = ASK_AGAIN;
        }
    }
}
