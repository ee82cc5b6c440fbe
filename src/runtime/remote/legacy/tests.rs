//! The bytes here are those of 0.5.0, and never change.

use std::future::pending;

use futures_util::future::Either;

use super::*;
use crate::runtime::remote::allowed::is_allowed;
use plimsoll_core::role::{Client, Role, Scope};
use plimsoll_core::thunk::Registry;
use plimsoll_engine::engine::DryRunResult;

/// The id 9, version 1 of the thunk `t`, and two bytes of arguments.
const CALL: &[u8] = &[9, 1, b't', 1, 2, 0xa, 0xb];

/// The request for each of [`Part::ALL`] that 0.5.0 has.
const STATUS_REQUESTS: [u8; 10] = [4, 13, 11, 17, 14, 20, 21, 26, 27, 29];

fn client() -> Caller {
    Caller::Writer(Client {
        name: "ann".parse().unwrap(),
        scope: Scope::default(),
    })
}

fn node() -> Caller {
    Caller::Node(NodeId::new(2))
}

fn around_call(before: &[u8], after: &[u8]) -> Vec<u8> {
    [before, CALL, after].concat()
}

/// Decodes a request as a node does, and checks that a client sends the same bytes for it.
fn round_trip(caller: &Caller, bytes: &[u8]) -> Request {
    let request = decode_request(caller, bytes).unwrap_or_else(|error| panic!("{bytes:?}: {error}"));
    let mut sent = Vec::new();
    drop(exchange(request.clone(), |bytes| {
        sent.push(bytes);
        pending()
    }));
    assert_eq!(sent, [bytes], "{request:?}");
    request
}

fn call_in(caller: &Caller, bytes: &[u8]) -> CallRequest {
    let Request::Call(call) = round_trip(caller, bytes) else {
        panic!("{bytes:?} is no call");
    };
    assert_eq!(call.id, TransactionId::from_u128(9));
    assert_eq!(encode(&OldInvocation::from(&call.submitted)), CALL[1..]);
    call
}

#[test]
fn each_way_to_submit_or_try_a_call_becomes_the_one_request() {
    let positional = ArgumentForm::Positional { signature: 77 };

    let submit = call_in(&client(), &around_call(&[0], &[]));
    assert!(matches!(submit.purpose, Purpose::Submit { partition: None }));
    assert_eq!(submit.form, ArgumentForm::Unspecified);

    let dry_run = call_in(&client(), &around_call(&[6, 2], &[]));
    assert!(matches!(
        dry_run.purpose,
        Purpose::DryRun {
            callee: Callee::Thunk,
            mode: ReadMode::Snapshot,
            quorum: None
        }
    ));
    assert_eq!(dry_run.form, ArgumentForm::Unspecified);

    let typed = call_in(&client(), &around_call(&[19, 0], &[1, 77, 0]));
    assert!(matches!(typed.purpose, Purpose::Submit { partition: None }));
    assert_eq!(typed.form, positional);

    let named = call_in(&client(), &around_call(&[19, 1, 0], &[0, 0]));
    assert!(matches!(
        named.purpose,
        Purpose::DryRun {
            callee: Callee::Thunk,
            mode: ReadMode::Strict,
            quorum: None
        }
    ));
    assert_eq!(named.form, ArgumentForm::Named);

    let ignoring = call_in(&client(), &around_call(&[25, 0], &[1, 77, 0, 1, b't', 1, 0, 0]));
    assert!(ignoring.ignored.is_some());
    assert_eq!(ignoring.form, positional);

    let within = call_in(&client(), &around_call(&[28, 0], &[1, 77, 0, 33]));
    assert!(matches!(within.purpose, Purpose::Submit { partition: Some(33) }));
}

#[test]
fn only_the_typed_call_of_a_node_is_relayed() {
    let for_ann = around_call(&[19, 0], &[0, 1, 3, b'a', b'n', b'n', 1, 1, b'k', 1, 1, b't']);
    let CallOrigin::Relayed { client: Some(ann) } = call_in(&node(), &for_ann).origin else {
        panic!("the call names its client");
    };
    assert_eq!(ann.name, "ann");
    assert_eq!(ann.keys, ["k".into()]);
    assert_eq!(ann.thunks, ["t"]);

    let Ok(Request::Call(of_client)) = decode_request(&client(), &for_ann) else {
        panic!("it is a call");
    };
    assert!(matches!(of_client.origin, CallOrigin::Direct));
    let untyped = call_in(&node(), &around_call(&[0], &[]));
    assert!(matches!(untyped.origin, CallOrigin::Direct));
}

#[test]
fn a_testified_read_or_dry_run_is_an_attempt_at_a_quorum_read() {
    let read = vec![30, 6, 1, 0, 1, 1, b'k', 0, 1];
    let dry_run = around_call(&[30, 9, 6, 0], &[1]);
    let typed = around_call(&[30, 12, 19, 1, 0], &[0, 0, 1]);
    for bytes in [read, dry_run, typed] {
        let mut request = round_trip(&client(), &bytes);
        let (mode, quorum) = request.snapshot_mut().unwrap();
        assert_eq!(*mode, ReadMode::Strict);
        assert!(quorum.unwrap().omits_entries);
    }
}

#[test]
fn a_question_for_no_keys_from_the_beginning_announces_a_watch() {
    let beginning = [0, 252, 0xff, 0xff, 0xff, 0xff, 0];
    let question = |range: &[u8]| [&[7], range, &beginning, &[1]].concat();
    let of_no_keys = round_trip(&client(), &question(&[0, 1, 0]));
    assert!(matches!(of_no_keys, Request::AnnounceWatch));
    let of_all_keys = round_trip(&client(), &question(&[0, 0]));
    assert!(matches!(of_all_keys, Request::Changes(_)));
    let no_changes = [&[9, 0, 0][..], &beginning].concat();
    assert_eq!(encode_response(Response::WatchAnnounced), no_changes);
}

#[test]
fn nothing_else_may_be_testified() {
    let submit = around_call(&[30, 8, 0], &[0]);
    let nested = vec![30, 7, 30, 4, 1, 0, 0, 0, 0, 0];
    for bytes in [submit, nested] {
        let error = decode_request(&client(), &bytes).unwrap_err();
        assert!(error.contains("only a read or a dry run"), "{error}");
    }
}

#[test]
fn each_request_for_status_asks_for_its_part_with_the_roles_that_it_had() {
    for (part, byte) in Part::ALL.into_iter().zip(STATUS_REQUESTS) {
        let request = round_trip(&client(), &[byte]);
        assert!(matches!(request, Request::NodeStatus(query) if query.parts().eq([part])));
        assert!(is_allowed(Role::Reader, &request));
        assert_eq!(is_allowed(Role::Node, &request), part != Part::Groups);
    }
    let all = Request::NodeStatus(StatusQuery::of(&Part::ALL));
    assert!(!is_allowed(Role::Node, &all));
}

#[test]
fn a_node_of_the_release_before_is_asked_nothing_about_captures() {
    let capture = Request::Capture(Box::new(plimsoll_core::capture::CaptureRequest::Panics));
    for request in [capture, Request::status_part(Part::Panics)] {
        let mut sent = Vec::new();
        drop(exchange(request, |bytes| {
            sent.push(bytes);
            pending()
        }));
        assert!(sent.is_empty(), "{sent:?}");
    }
}

#[test]
fn the_other_requests_keep_their_meaning() {
    let golden: [(&[u8], &str); 17] = [
        (&[1, 2, 1, 1, b'k', 0], "Read {"),
        (&[2, 0, 4], "Change("),
        (&[3, 9], "Status("),
        (&[5, 0], "Directory("),
        (&[7, 1, b'k', 0, 5, 1, 0, 10], "Changes("),
        (&[8], "Genesis"),
        (&[9, 1, 3], "Silent("),
        (&[10, 9], "Trace("),
        (&[12, 5, 1, 2], "Results("),
        (&[15, 5], "BackedUp("),
        (&[16], "Layout"),
        (&[18, 1, 2], "Resume("),
        (&[22], "Scrub"),
        (&[23], "Testimony"),
        (&[24, 1, 0, 0, 5, 1, 0, 1], "Written("),
        (&[31], "LateRules"),
        (&[32, 0], "Place("),
    ];
    for (bytes, variant) in golden {
        let request = format!("{:?}", round_trip(&client(), bytes));
        assert!(request.starts_with(variant), "{bytes:?} is {request}");
    }
}

#[test]
fn responses_keep_their_bytes_and_their_meaning() {
    let golden: [(&[u8], &str); 23] = [
        (&[1, 1, 0, 5, 6], "Rows(Err(Collected"),
        (&[4, 0], "Directory("),
        (&[5], "Stopped"),
        (&[6], "Lost"),
        (&[7, 1, b'x'], "Malformed("),
        (&[8, 0, 5, 0], "Tried(Ok("),
        (&[9, 0, 0, 5, 1, 0], "Changes(Ok("),
        (&[11, 1, 3], "Silent("),
        (&[12, 0], "Traced("),
        (&[15, 1, 3], "Unfounded("),
        (&[16, 0, 1, 0, 2, 3, 0, 0, 4], "health: Some("),
        (&[17, 1, 8, 0], "process: Some("),
        (&[18, 0], "Layout("),
        (&[19, 0], "groups: Some("),
        (&[20], "OtherSignature"),
        (&[21, 0, 0, 0, 3, 0, 0], "builds: Some("),
        (&[22, 1, 2, 3, 4, 0, 0, 0], "healing: Some("),
        (&[23, 0], "Testimony("),
        (&[24, 1, 0, 0, 5, 1, 0, 0], "Written(Keys"),
        (&[25, 7, 0], "uptime: Some(7s)"),
        (&[26, 0], "long_runs: Some("),
        (&[27, 0], "figures: Some("),
        (&[29, 0], "LateRules("),
    ];
    for (bytes, meaning) in golden {
        let response = decode_response(bytes, Callee::Thunk).unwrap_or_else(|error| panic!("{bytes:?}: {error}"));
        assert!(format!("{response:?}").contains(meaning), "{bytes:?} is {response:?}");
        assert_eq!(encode_response(response), bytes);
    }
}

#[test]
fn what_0_5_0_has_no_variant_for_gets_the_response_that_it_had() {
    let withheld = Response::Written(Written::Withheld);
    assert_eq!(encode_response(withheld), [24, 1, 1, 0, 0, 0, 0]);
    let stopped = Response::status_with(|status| status.add_error(ReplicaError::Stopped));
    assert_eq!(encode_response(stopped), [5]);
    let refused = |refusal| encode_response(Response::Reply(Reply::Refused(refusal)));
    let node = NodeId::new(2);
    assert_eq!(
        refused(Refusal::OtherSignature { node }),
        refused(Refusal::ClockExhausted)
    );
}

#[test]
fn a_dry_run_of_version_0_calls_a_query() {
    for (version, expected) in [(0, Callee::Query), (1, Callee::Thunk)] {
        let Request::Call(mut call) = round_trip(&client(), &[6, 2, 9, 1, b't', version, 0]) else {
            panic!("it is a call");
        };
        identify_callee(&mut call, &Registry::with_builtins());
        assert!(matches!(call.purpose, Purpose::DryRun { callee, .. } if callee == expected));
    }
}

#[tokio::test]
async fn only_the_caller_of_a_query_takes_a_write_to_the_empty_key_for_its_basis() {
    // At snapshot 5: the output 7, a write of "until 9, no build" to the empty key, no cost or
    // reads.
    const TRIED: &[u8] = &[8, 0, 5, 1, 0, 1, 7, 1, 0, 1, 2, 9, 0, 0, 0, 0, 0];
    for callee in [Callee::Thunk, Callee::Query] {
        let mut call = call_in(&client(), &around_call(&[6, 2], &[]));
        call.purpose = Purpose::DryRun {
            callee,
            mode: ReadMode::Snapshot,
            quorum: None,
        };
        let answer = |_| ready(Ok(Bytes::from_static(TRIED)));
        let response = exchange(Request::Call(call), answer).await.unwrap();
        match (callee, &response) {
            (Callee::Thunk, Response::Tried(Ok((_, Some(DryRunResult::Thunk(run)))))) => {
                assert_eq!(run.writes.len(), 1);
            }
            (Callee::Query, Response::Tried(Ok((_, Some(DryRunResult::Query(run)))))) => {
                assert_eq!(run.result, Ok(Value::new([7])));
                assert_eq!(run.basis.at, Hlc::from_bits(5));
                assert_eq!(run.basis.until, Hlc::from_bits(9));
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(encode_response(response), TRIED);
    }
}

#[tokio::test]
async fn a_status_is_assembled_from_a_node_whose_replica_hangs() {
    let parts = [Part::Replica, Part::Process, Part::Uptime];
    let query = StatusQuery::of(&parts).with_replica_timeout(Duration::from_millis(10));
    let answer = |request: Vec<u8>| match request[..] {
        [14] => Either::Left(ready(Ok(Bytes::from_static(&[17, 1, 8, 0])))),
        [26] => Either::Left(ready(Ok(Bytes::from_static(&[25, 7, 0])))),
        _ => Either::Right(pending()),
    };
    let response = exchange(Request::NodeStatus(query), answer).await.unwrap();
    let status = response.into_node_status().unwrap();
    assert_eq!(status.replica_error, Some(ReplicaError::TimedOut));
    assert_eq!(status.process.unwrap().resident_bytes, Some(8));
    assert_eq!(status.uptime, Some(Duration::from_secs(7)));
}

#[tokio::test]
async fn a_request_that_0_5_0_lacks_is_malformed_there() {
    for request in [Request::AdmitsEarlierNodes, Request::Acquaintances] {
        let response = exchange(request, |_| pending()).await;
        assert!(matches!(response, Ok(Response::Malformed(_))));
    }
}
