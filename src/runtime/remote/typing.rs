//! How the arguments of a program's thunks travel to a node, which may run another build.
//!
//! Names cost time and bytes, so arguments go by position with the signature of their type, until
//! the node says that it has another one.

use std::sync::atomic::{AtomicBool, Ordering};

use plimsoll_core::thunk::called::Called;
use plimsoll_core::thunk::ignored::Ignored;

use super::wire::{Request, Typed};
use crate::runtime::mail::calls::Origin;
use plimsoll_core::thunk::Registry;

/// What one connection has shown of its node.
#[derive(Default)]
pub(super) struct Typing {
    needs_names: AtomicBool,
}

impl Typing {
    pub(super) fn reset(&self) {
        self.needs_names.store(false, Ordering::Relaxed);
    }

    /// Takes the node's word that one of its thunks has another signature.
    pub(super) fn on_other_signature(&self) {
        self.needs_names.store(true, Ordering::Relaxed);
    }

    /// The request in the form that the node needs. A member `relays` every call in this way.
    pub(super) fn typed(
        &self,
        request: Request,
        registry: &Registry,
        relays: Option<&Origin>,
        ignored: Option<&Ignored>,
    ) -> Request {
        let (dry_run, id, thunk, arguments) = match &request {
            Request::Submit { id, thunk, arguments } => (None, *id, thunk, arguments),
            Request::DryRun {
                mode,
                id,
                thunk,
                arguments,
            } => (Some(*mode), *id, thunk, arguments),
            _ => return request,
        };
        let called = Called(registry, thunk, arguments);
        let signature = called.signature();
        if signature.is_none() && relays.is_none() {
            return request;
        }
        let signature = signature
            .flatten()
            .filter(|_| !self.needs_names.load(Ordering::Relaxed));
        let named = signature.is_none().then(|| called.by_name()).flatten();
        let client = match relays {
            Some(Origin::Limited(caller)) => caller.client(),
            _ => None,
        };
        let call = Typed {
            dry_run,
            id,
            thunk: thunk.clone(),
            arguments: named.unwrap_or_else(|| arguments.clone()),
            signature,
            client: client.map(|client| {
                let scope = client.scope.clone();
                Box::new((client.name.to_string(), scope.keys, scope.thunks))
            }),
        };
        match ignored {
            Some(ignored) => Request::Ignoring(call, Box::new(ignored.clone())),
            None => Request::Typed(call),
        }
    }
}
