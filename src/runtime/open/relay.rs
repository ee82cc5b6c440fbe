//! Passes the calls of a node that does not run the active build to one that does, and likewise
//! those of a front that is suspended.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::driver::{Answer, Call};
use crate::protocol::{Doubt, Refusal, Reply};
use crate::query::{Query, ReadMode};
use crate::runtime::mail::calls::Relay;
use crate::runtime::remote::wire::Request;
use crate::runtime::server::serving::Served;

/// How long an outcome waits for this replica, so that its caller's next snapshot read has it.
const CATCH_UP: Duration = Duration::from_secs(1);

pub(super) fn of(served: &Served) -> Relay {
    let (neighbours, code, calls) = (
        Arc::downgrade(&served.neighbours),
        Arc::clone(&served.code),
        served.replica.calls.clone(),
    );
    Box::new(move |to, caller, call| {
        let node = calls.node;
        let again = move || Answer::Reply(Reply::Refused(Refusal::Behind { node }));
        let remote = neighbours.upgrade().and_then(|neighbours| neighbours.remote(to));
        let Some((remote, (request, ticket))) = remote.zip(Request::of(call)) else {
            return caller.send(again());
        };
        let (registry, calls) = (code.current(), calls.clone());
        tokio::spawn(async move {
            let answer = match remote.relay(request, &registry, &caller).await {
                Some(Answer::Reply(Reply::Refused(Refusal::Resigned { .. } | Refusal::NoConnection { .. }))) => again(),
                Some(answer) => answer,
                None => Answer::Reply(Reply::Unknown(Doubt::Behind { node })),
            };
            if let Answer::Settled(settlement, _) = &answer
                && !calls.has_evaluated(settlement.record.hlc)
                && let Ok(read) = calls.send(Call::Read {
                    mode: ReadMode::After(settlement.record),
                    query: Query::default(),
                })
            {
                let _ = timeout(CATCH_UP, read).await;
            }
            drop(ticket);
            caller.send(answer);
        });
    })
}
