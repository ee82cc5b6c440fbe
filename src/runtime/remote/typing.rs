//! How the arguments of a program's thunks travel to a node, which may run another build.
//!
//! Names cost time and bytes, so arguments go by position with the signature of their type, until
//! the node says that it has another one.

use std::sync::atomic::{AtomicBool, Ordering};

use plimsoll_core::thunk::ignored::Ignored;

use super::wire::{ArgumentForm, CallOrigin, CallRequest, Purpose, RelayedClient};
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

    /// Puts a client's call into the form that the node needs.
    pub(super) fn prepare(&self, call: &mut CallRequest, registry: &Registry, ignored: Option<&Ignored>) {
        // Only the program's own thunks have types that differ between builds.
        if let Some(signature) = registry.signature(&call.submitted.thunk) {
            self.choose_form(call, registry, signature, ignored);
        }
    }

    /// The same for a call that a member relays for a caller of this origin.
    pub(super) fn prepare_relay(
        &self,
        call: &mut CallRequest,
        registry: &Registry,
        origin: &Origin,
        ignored: Option<&Ignored>,
    ) {
        let signature = registry.signature(&call.submitted.thunk).flatten();
        self.choose_form(call, registry, signature, ignored);
        if let Purpose::Submit { partition } = &mut call.purpose {
            // The receiver's build may compute other keys.
            *partition = None;
        }
        let client = match origin {
            Origin::Limited(caller) => caller.client(),
            Origin::Unlimited | Origin::Peer => None,
        };
        let client = client.map(|client| {
            Box::new(RelayedClient {
                name: client.name.to_string(),
                keys: client.scope.keys.clone(),
                thunks: client.scope.thunks.clone(),
            })
        });
        if client.is_some() || matches!(call.origin, CallOrigin::Direct) {
            call.origin = CallOrigin::Relayed { client };
        }
    }

    /// `signature` is `None` for a type that cannot be compared.
    fn choose_form(
        &self,
        call: &mut CallRequest,
        registry: &Registry,
        signature: Option<u64>,
        ignored: Option<&Ignored>,
    ) {
        call.ignored = ignored.cloned().map(Box::new);
        if let Some(signature) = signature
            && !self.needs_names.load(Ordering::Relaxed)
        {
            call.form = ArgumentForm::Positional { signature };
            return;
        }
        if let Some(named) = registry.by_name(&call.submitted.thunk, &call.submitted.arguments) {
            call.submitted.arguments = named;
        }
        call.form = ArgumentForm::Named;
    }
}
