//! Arguments and outputs that cannot be read by position are encoded like rows.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use plimsoll::prelude::*;
use plimsoll::thunk::Registry;
use plimsoll::transaction::ThunkId;
use plimsoll_core::codec::encode_value;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::clusters::three;
use crate::loopback::Cluster;
use crate::stepped::Stepped;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Profile {
    #[serde(skip_serializing_if = "Option::is_none")]
    bio: Option<String>,
    settings: Option<Json>,
}

#[thunk]
fn has_settings(_: &mut Evaluation<'_>, profile: Profile) -> Result<bool, Abort> {
    Ok(profile.settings.is_some())
}

#[thunk]
fn padded(_: &mut Evaluation<'_>, bytes: usize) -> Result<Profile, Abort> {
    let settings = Some(json!({ "padding": "x".repeat(bytes) }));
    Ok(Profile { bio: None, settings })
}

fn program() -> Registry {
    let mut registry = Registry::with_builtins();
    registry
        .register::<HasSettings>()
        .unwrap()
        .register::<Padded>()
        .unwrap();
    registry
}

fn arguments(profile: &Json) -> Value {
    let mut json = <dyn erased_serde::Deserializer<'_>>::erase(json!({ "profile": profile }));
    program()
        .arguments_from(&ThunkId::of::<HasSettings>(), &mut json)
        .unwrap()
}

async fn open(name: &str) -> (Cluster, Vec<Plimsoll>) {
    let cluster = Cluster::begun(name, 3, 3, Plimsoll::cluster());
    let nodes = three(&cluster, |node| node.registry(program())).await;
    (cluster, nodes)
}

#[test]
fn arguments_stay_positional_unless_they_could_not_be_read_that_way() {
    let (registry, thunk) = (program(), ThunkId::of::<HasSettings>());
    let profile = Profile {
        bio: Some("hi".into()),
        settings: None,
    };
    assert_eq!(
        arguments(&json!(profile)),
        encode_value(&has_settings(profile)).unwrap()
    );
    // A JSON value can be written by position, but never read back.
    for profile in [json!({}), json!({ "bio": "hi", "settings": [1] })] {
        let named = arguments(&profile);
        assert!(registry.footprint(&thunk, &named).is_ok());
        assert_eq!(registry.by_position(&thunk, &named), None);
    }
}

#[test]
fn such_an_output_aborts_a_record_of_level_5() {
    let error = Stepped::at(5).call(&padded(1)).unwrap_err();
    assert!(error.contains("output") && error.contains("`bio`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn such_an_output_keeps_its_limit() {
    let (_cluster, nodes) = open("described-output").await;
    let Profile { bio, settings } = nodes[0].submit(&padded(1)).await.unwrap().output;
    assert_eq!((bio, settings), (None, Some(json!({ "padding": "x" }))));
    let error = nodes[0].submit(&padded(2 << 20)).await.unwrap_err().to_string();
    assert!(error.contains("the output"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn such_arguments_pass_from_a_remote_handle_and_a_retry_is_the_same_call() {
    let (cluster, _nodes) = open("described-remote").await;
    let client = cluster.client(&[1, 2, 3]).await;
    client.register::<HasSettings>().await.unwrap();
    for profile in [json!({}), json!({ "bio": "hi", "settings": { "dark": true } })] {
        let id = client.next_id();
        let submit = || client.submit_encoded(id, ThunkId::of::<HasSettings>(), arguments(&profile));
        let first = submit().await.unwrap();
        let output = plimsoll_engine::client::output::<HasSettings>(&first.outcome);
        assert_eq!(output, Ok(Ok(profile.get("settings").is_some())));
        assert_eq!(submit().await.unwrap().effective, first.effective);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_encodes_such_arguments_for_calls_dry_runs_and_last_stages() {
    let database = crate::shape::builder().thunk::<HasSettings>().open().await.unwrap();
    let settings = Some(json!({ "dark": true }));
    let call = has_settings(Profile { bio: None, settings });
    assert!(database.submit(&call).await.unwrap().output);
    assert_eq!(database.dry_run(&call).await.unwrap().outcome, Ok(true));
    assert!(database.staged(async |_| Ok(call.clone())).await.is_ok());
    database.shutdown().await;
}
