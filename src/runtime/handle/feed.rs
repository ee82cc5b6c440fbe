//! Asks one replica after the other which keys of a handle's live queries are written.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_engine::client::interest::{Interest, Poll};
use plimsoll_engine::client::live::Subscriptions;
use tokio::time::{sleep, timeout};

use super::shared::Shared;
use crate::runtime::mail::calls::Calls;
use crate::runtime::remote::wire::{Request, Response, Written};
use plimsoll_engine::engine::{Answer, Call};
use plimsoll_engine::executor::SnapshotError;

/// A replica answers about once a second, unless it is cut off or hangs.
const PATIENCE: Duration = Duration::from_millis(3_500);

/// The pause after a failure, and after an answer that should have waited.
const PAUSE: Duration = Duration::from_millis(20);

/// Runs while there are live queries.
pub(super) async fn run(shared: Arc<Shared>) {
    let (live, mut interest, mut turn) = (&shared.live, Interest::default(), shared.turn());
    loop {
        let poll = {
            let mut state = live.state();
            if state.queries.is_empty() {
                state.feed = None;
                return;
            }
            state.subscriptions.poll(shared.now())
        };
        let Some(poll) = poll else {
            live.news.notified().await;
            continue;
        };
        let ((place, replica), waits, began) = (shared.beginning_at(turn).swap_remove(0), poll.waits, shared.now());
        let news = async {
            while !live.state().subscriptions.has_news() {
                live.news.notified().await;
            }
        };
        let answer = tokio::select! {
            biased;
            answer = timeout(PATIENCE, ask(&shared, &replica, poll, &mut interest)) => answer.ok().flatten(),
            () = news, if waits => continue,
            () = shared.falls_silent(place) => None,
        };
        let now = shared.now();
        match answer {
            Some(Written::Keys { changes, active }) => {
                live.outdate(|all| all.on_changes(changes, active, now));
                let stalled = live.state().subscriptions.stalled_for(now);
                if stalled < PATIENCE {
                    // A replica without room for another watch answers at once.
                    if waits && stalled > PAUSE && now.since(began) < PAUSE {
                        sleep(PAUSE).await;
                    }
                    continue;
                }
            }
            Some(Written::Withheld | Written::Failed(SnapshotError::Collected { .. })) => {
                live.outdate(Subscriptions::on_lost);
            }
            _ if shared.have_all_stopped() => live.outdate(Subscriptions::on_lost),
            _ => {}
        }
        live.outdate(|all| all.on_failure(now));
        turn = place + 1;
        sleep(PAUSE).await;
    }
}

async fn ask(shared: &Shared, replica: &Calls, poll: Poll, interest: &mut Interest) -> Option<Written> {
    if shared.own.is_empty() {
        let remote = shared.network.as_ref()?.remote(replica.node)?;
        let Ok(Response::Written(written)) = remote.counted_request(&Request::Written(poll)).await else {
            return None;
        };
        return Some(written);
    }
    let (query, sieve) = interest.take(poll)?;
    let Answer::Changes(found, _) = replica.sifting(sieve).send(Call::Changes(query)).ok()?.await.ok()? else {
        return None;
    };
    let active = shared.code.active();
    Some(found.map_or_else(Written::Failed, |changes| Written::Keys { changes, active }))
}
