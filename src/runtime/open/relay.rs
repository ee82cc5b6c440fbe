//! Carries the calls that the engine relays to other members.

use std::sync::Arc;

use plimsoll_engine::engine::{Call, Input, Relayed};

use crate::net;
use crate::runtime::mail::calls::{Origin, Relay};
use crate::runtime::remote::wire::{CallOrigin, Request};
use crate::runtime::server::serving::Served;

pub(super) fn of(served: &Served) -> Relay {
    let (neighbours, code) = (Arc::downgrade(&served.neighbours), Arc::clone(&served.code));
    Box::new(move |to, mut caller, call, engine| {
        // The other member needs the name even without a scope, for the client's share of threads.
        if let Call::DryRun {
            client: Some(client), ..
        } = &call
        {
            caller.set_origin(Origin::Limited(Arc::new(net::Caller::Writer((**client).clone()))));
        }
        let name = match &call {
            Call::Submit { transaction, .. } => transaction.header.caller.clone(),
            _ => None,
        };
        let remote = neighbours.upgrade().and_then(|neighbours| neighbours.remote(to));
        let Some((remote, (mut request, ticket))) = remote.zip(Request::of(call)) else {
            return drop(engine.send(Input::Relayed(caller, None, Relayed::NotSent)));
        };
        if let (Request::Call(call), Some(name)) = (&mut request, name) {
            call.origin = CallOrigin::RelayedFor(Box::new(name));
        }
        let registry = code.current();
        tokio::spawn(async move {
            let answer = remote.relay(request, &registry, &caller).await;
            let relayed = answer.map_or(Relayed::Lost, |answer| Relayed::Answered(Box::new(answer)));
            // If the replica has stopped, its caller learns that the outcome is unknown.
            drop(engine.send(Input::Relayed(caller, ticket, relayed)));
        });
    })
}
