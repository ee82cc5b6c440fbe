//! How the arguments of a program's thunks travel to a node, which may run another build.
//!
//! Names cost time and bytes, so arguments go by position with the signature of their type, until
//! the node says that it has another one.

use std::sync::atomic::{AtomicU8, Ordering};

use plimsoll_core::internal::builds::Called;

use super::wire::{Request, Response, Typed};
use crate::runtime::mail::calls::Origin;
use crate::thunk::Registry;

const SIGNED: u8 = 0;
const NAMED: u8 = 1;
/// The node runs a release without builds.
const PLAIN: u8 = 2;

/// What one connection has shown of its node.
#[derive(Default)]
pub(super) struct Typing(AtomicU8);

impl Typing {
    pub(super) fn reset(&self) {
        self.0.store(SIGNED, Ordering::Relaxed);
    }

    /// The request in the form that the node needs. A member `relays` every call in this way.
    pub(super) fn typed(&self, request: Request, registry: &Registry, relays: Option<&Origin>) -> Request {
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
        let (called, form) = (Called(registry, thunk, arguments), self.0.load(Ordering::Relaxed));
        let signature = called.signature().filter(|_| form != PLAIN);
        if signature.is_none() && relays.is_none() {
            return request;
        }
        let signature = signature.flatten().filter(|_| form == SIGNED);
        let named = signature.is_none().then(|| called.by_name()).flatten();
        let client = match relays {
            Some(Origin::Limited(caller)) => caller.client(),
            _ => None,
        };
        Request::Typed(Box::new(Typed {
            dry_run,
            id,
            thunk: thunk.clone(),
            arguments: named.unwrap_or_else(|| arguments.clone()),
            signature,
            client: client.map(|client| {
                (
                    client.name.to_string(),
                    client.scope.keys.clone(),
                    client.scope.thunks.clone(),
                )
            }),
        }))
    }

    /// Takes the response to a typed request. Returns whether that must be sent in another form.
    pub(super) fn learns_from(&self, response: &Response) -> bool {
        match response {
            Response::OtherSignature => self.0.store(NAMED, Ordering::Relaxed),
            Response::Malformed(_) => self.0.store(PLAIN, Ordering::Relaxed),
            _ => return false,
        }
        true
    }
}
