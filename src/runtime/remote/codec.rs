//! Requests and responses as bytes, in the protocol version that a connection has negotiated.

use futures_util::future::Either;

use super::legacy;
use super::wire::{CallRequest, ExchangeError, Request, Response, decode, encode};
use crate::net::{Caller, ClientConnection, Protocol};
use plimsoll_core::thunk::Registry;

/// Decodes a request at a node. The error says in words why the bytes are none.
#[inline]
pub(crate) fn decode_request(protocol: Protocol, caller: &Caller, bytes: &[u8]) -> Result<Request, String> {
    match protocol {
        Protocol::Current => decode(bytes),
        Protocol::Earlier => legacy::decode_request(caller, bytes),
    }
}

/// Adds to a decoded call what its protocol version leaves to the node's registry.
#[inline]
pub(crate) fn complete_call(protocol: Protocol, call: &mut CallRequest, registry: &Registry) {
    if protocol == Protocol::Earlier {
        legacy::identify_callee(call, registry);
    }
}

#[inline]
pub(crate) fn encode_response(protocol: Protocol, response: Response) -> Vec<u8> {
    match protocol {
        Protocol::Current => encode(&response),
        Protocol::Earlier => legacy::encode_response(response),
    }
}

/// Sends a request at once, and returns the future of its response.
pub(super) fn exchange(
    connection: &ClientConnection,
    request: &Request,
) -> impl Future<Output = Result<Response, ExchangeError>> + use<> {
    match connection.protocol() {
        Protocol::Current => {
            let answer = connection.send(encode(request));
            Either::Left(async move { decode(&answer.await?).map_err(ExchangeError::InvalidResponse) })
        }
        Protocol::Earlier => Either::Right(legacy::exchange(request.clone(), |bytes| connection.send(bytes))),
    }
}
