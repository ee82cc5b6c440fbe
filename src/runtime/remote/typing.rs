//! How the arguments of a program's thunks travel to a node, which may run another build.
//!
//! Names cost time and bytes, so arguments go by position with the signature of their type, until
//! the node says that it has another one.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_engine::internal::builds::Called;

use super::wire::{Request, Response, Typed, encode};
use crate::runtime::mail::calls::{Origin, Testifying};
use plimsoll_core::key::Value;
use plimsoll_core::thunk::Registry;

const SIGNED: u8 = 0;
const NAMED: u8 = 1;
/// The node runs a release without builds.
const PLAIN: u8 = 2;

/// What one connection has shown of its node.
#[derive(Default)]
pub(super) struct Typing {
    form: AtomicU8,
    /// Whether its release cannot be told of ignored fields and of partitions, as before 0.4.0.
    lacks_extensions: AtomicBool,
    /// Whether its release does not testify with a result, as before 0.5.0.
    lacks_testified: AtomicBool,
}

/// Which kind of request has carried a call.
#[derive(Clone, Copy)]
pub(super) enum Sent {
    Plain,
    Typed,
    Extended,
    Testified,
}

impl Sent {
    pub(super) fn of(request: &Request) -> Self {
        match request {
            Request::Typed(_) => Self::Typed,
            Request::Ignoring(..) | Request::Within(..) => Self::Extended,
            Request::Testified { .. } => Self::Testified,
            _ => Self::Plain,
        }
    }
}

impl Typing {
    pub(super) fn reset(&self) {
        self.form.store(SIGNED, Ordering::Relaxed);
        self.lacks_extensions.store(false, Ordering::Relaxed);
        self.lacks_testified.store(false, Ordering::Relaxed);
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
        let (called, form) = (Called(registry, thunk, arguments), self.form.load(Ordering::Relaxed));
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
        match ignored.filter(|_| !self.lacks_extensions.load(Ordering::Relaxed)) {
            Some(ignored) => Request::Ignoring(call, Box::new(ignored.clone())),
            None => Request::Typed(call),
        }
    }

    /// Adds the partition of its first key to a transaction, if the node can be told of it.
    pub(super) fn within(&self, request: Request, partition: u64) -> Request {
        match request {
            Request::Typed(call) if !self.lacks_extensions.load(Ordering::Relaxed) => Request::Within(call, partition),
            request => request,
        }
    }

    /// Asks for a testimony with the result of a read, if the node can give one.
    pub(super) fn testified(&self, read: Request, testifying: &Testifying) -> Request {
        match self.lacks_testified.load(Ordering::Relaxed) {
            true => read,
            false => Request::Testified {
                read: Value::new(encode(&read)),
                omits_entries: testifying.omits_entries,
            },
        }
    }

    /// Takes the response to a request. Returns whether that must be sent in another form.
    pub(super) fn learns_from(&self, sent: Sent, response: &Response) -> bool {
        match (sent, response) {
            (Sent::Typed | Sent::Extended | Sent::Testified, Response::OtherSignature) => {
                self.form.store(NAMED, Ordering::Relaxed)
            }
            (Sent::Testified, Response::Malformed(_)) => self.lacks_testified.store(true, Ordering::Relaxed),
            (Sent::Extended, Response::Malformed(_)) => self.lacks_extensions.store(true, Ordering::Relaxed),
            (Sent::Typed, Response::Malformed(_)) => self.form.store(PLAIN, Ordering::Relaxed),
            _ => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::TransactionId;
    use plimsoll_core::thunk::Put;
    use plimsoll_core::transaction::ThunkId;

    #[test]
    fn a_node_that_cannot_be_told_of_ignored_fields_still_gets_typed_calls() {
        let (typing, registry, thunk) = (Typing::default(), Registry::with_builtins(), ThunkId::of::<Put>());
        let ignored = Ignored::new(thunk.clone(), false);
        let request = Request::Submit {
            id: TransactionId::from_u128(1),
            thunk,
            arguments: "".into(),
        };
        let sent = || Sent::of(&typing.typed(request.clone(), &registry, Some(&Origin::Unlimited), Some(&ignored)));
        assert!(typing.learns_from(sent(), &Response::Malformed(String::new())));
        assert!(matches!(
            (sent(), typing.form.load(Ordering::Relaxed)),
            (Sent::Typed, SIGNED)
        ));
        typing.reset();
        assert!(matches!(sent(), Sent::Extended));
    }
}
