//! Parsers of the runtime, for the fuzzer: `docs/internals/verification.md#fuzzing`.
//!
//! This module exists only with the feature `fuzzing`, and is not part of the public interface.

use std::future::pending;

use super::remote::allowed::{check, check_transaction};
use super::remote::codec::{decode_request, encode_response};
use super::remote::directory::{self, Directory};
use super::remote::legacy;
use super::remote::status::{Part, StatusQuery};
use super::remote::wire::{CallRequest, Purpose, QuorumAttempt, Request, Response, admit, decode, encode};
use crate::net::{Address, Caller, Protocol};
use plimsoll_core::capture::{CaptureRequest, CaptureResponse, Found, Read};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{GenesisId, GroupId, NodeId, TransactionId};
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::query::Scan;
use plimsoll_core::record::Submitted;
use plimsoll_core::role::{Client, Scope};
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::query::{Basis, Queried};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, ThunkId, Transaction};
use plimsoll_engine::engine::{Callee, DryRunResult};
use plimsoll_protocol::{Change, Query, ReadMode, Refusal, Reply};

/// Takes any bytes as a client's request, as a node does: decodes them in each protocol version,
/// checks whether the sender may ask this, and admits the transaction.
///
/// Returns the transaction, if the bytes are a request with one that this registry knows.
///
/// # Panics
///
/// The request differs after it was encoded and decoded again.
pub fn request(bytes: &[u8], registry: &Registry) -> Option<Transaction> {
    let peer = Caller::Node(NodeId::new(2));
    let [current, earlier] = [Protocol::Current, Protocol::Earlier]
        .map(|protocol| take_request(decode_request(protocol, &peer, bytes).ok()?, registry));
    current.or(earlier)
}

fn take_request(request: Request, registry: &Registry) -> Option<Transaction> {
    assert_comes_back(&request);
    let callers = [Scope::default(), scope()].map(|scope| {
        let name = "ann".parse().expect("it is a name");
        Caller::Writer(Client { name, scope })
    });
    for caller in &callers {
        let _ = check(caller, &request);
    }
    let call = match request {
        Request::Call(call) => call,
        Request::Directory(told) => {
            merge(told);
            return None;
        }
        _ => return None,
    };
    let transaction = admit(registry, call.id, call.submitted).ok()?;
    for caller in &callers {
        let _ = check_transaction(caller, &transaction);
    }
    Some(transaction)
}

/// Takes any bytes as a node's answer, as a client does.
///
/// # Panics
///
/// The answer differs after it was encoded and decoded again.
pub fn response(bytes: &[u8]) {
    decode(bytes).into_iter().for_each(take_response);
    for callee in [Callee::Thunk, Callee::Query] {
        legacy::decode_response(bytes, callee)
            .into_iter()
            .for_each(take_response);
    }
}

fn take_response(response: Response) {
    assert_comes_back(&response);
    match response {
        Response::Reply(Reply::Refused(refusal)) => drop(refusal.to_string()),
        Response::Directory(told) => merge(told),
        Response::Captured(response) => {
            if let CaptureResponse::Captured(capture) = *response {
                drop(capture.to_string());
            }
        }
        _ => {}
    }
}

/// Takes any bytes as the file in which a node keeps the addresses of the others. Returns whether
/// they are such a file.
pub fn directory(bytes: &[u8]) -> bool {
    let read = directory::read(bytes);
    let is_one = read.is_ok();
    read.into_iter().for_each(merge);
    is_one
}

/// Requests for the fuzzer to begin with: some of each kind, in each protocol version.
/// `transactions` are the thunks and arguments of the transactions among them.
pub fn requests(transactions: impl IntoIterator<Item = (ThunkId, Value)>) -> Vec<Vec<u8>> {
    let id = TransactionId::from_parts(1 << 40, [7; 10]);
    let range = KeyRange::prefix("a".into());
    let query = Query {
        keys: vec!["a".into(), "b".into()],
        ranges: vec![Scan::backward(range, 9)],
    };
    let fixed = [
        Request::Read {
            mode: ReadMode::Strict,
            query: query.clone(),
            quorum: None,
        },
        Request::Read {
            mode: ReadMode::At(Hlc::from_bits(1 << 40)),
            query,
            quorum: None,
        },
        Request::Change(Change::Join(NodeId::new(4))),
        Request::Status(id),
        Request::NodeStatus(StatusQuery::of(&Part::ALL)),
        Request::Silent(vec![NodeId::new(3)]),
        Request::Directory(known()),
        Request::Genesis,
        Request::Capture(Box::new(CaptureRequest::Read {
            below: Timestamp::last_at(Hlc::from_bits(1 << 40)),
            group: GroupId::FIRST,
            read: Read::Key("a".into()),
        })),
    ];
    let purposes = [
        Purpose::Submit { partition: None },
        Purpose::DryRun {
            callee: Callee::Thunk,
            mode: ReadMode::Strict,
            quorum: Some(QuorumAttempt { omits_entries: true }),
        },
    ];
    let calls = transactions.into_iter().flat_map(|(thunk, arguments)| {
        let call = Submitted::bare(thunk, arguments);
        purposes.map(|purpose| Request::Call(CallRequest::new(id, call.clone(), purpose)))
    });
    let mut encoded = Vec::new();
    for request in fixed.into_iter().chain(calls) {
        encoded.push(encode(&request));
        drop(legacy::exchange(request, |bytes| {
            encoded.push(bytes);
            pending()
        }));
    }
    encoded
}

/// Answers for the fuzzer to begin with, in each protocol version.
pub fn responses() -> Vec<Vec<u8>> {
    let node = NodeId::new(1);
    let at = Hlc::from_bits(1 << 40);
    let queried = Queried {
        result: Ok("b".into()),
        basis: Basis {
            at,
            read: Footprint::new(),
            until: at.next(),
            build: None,
        },
    };
    let responses = [
        Response::Tried(Ok((at, Some(DryRunResult::Query(queried))))),
        Response::Reply(Reply::Refused(Refusal::StorageFull { node })),
        Response::Reply(Reply::Refused(Refusal::ClockExhausted)),
        Response::Directory(known()),
        Response::status_with(|status| status.uptime = Some(std::time::Duration::from_secs(7))),
        Response::Stopped,
        Response::Lost,
        Response::Malformed("none".to_owned()),
        Response::Genesis(GenesisId::new(9), vec![node]),
        Response::Silent(vec![node]),
    ];
    let in_each_version = |response: Response| {
        [Protocol::Current, Protocol::Earlier].map(|protocol| encode_response(protocol, response.clone()))
    };
    let mut encoded = Vec::from_iter(responses.into_iter().flat_map(in_each_version));
    // 0.5.0 has no captures.
    let found = CaptureResponse::Found(Found::CatalogValue(Some("a".into())));
    encoded.push(encode(&Response::Captured(Box::new(found))));
    encoded
}

fn known() -> Directory {
    let mut known = Directory::default();
    known.announce(NodeId::new(2), &Address::Host("db2:7400".to_owned()), 5);
    known
}

/// Merges what another node tells of addresses into what is known.
fn merge(told: Directory) {
    let mut known = known();
    known.merge(told.clone());
    assert_eq!(known.merge(told), [], "nothing of it is new the second time");
    known.addresses();
}

/// The scope of a client that may touch little.
fn scope() -> Scope {
    Scope {
        keys: vec![Key::from("a")],
        thunks: vec!["plimsoll.".to_owned()],
    }
}

fn assert_comes_back<T: Encode + Decode<()>>(value: &T) {
    let bytes = encode(value);
    let again: T = decode(&bytes).expect("it was just encoded");
    assert_eq!(encode(&again), bytes, "it is another one after it was encoded");
}
