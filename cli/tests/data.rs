//! Every command that asks a cluster, against one node of the real program: what it prints, in both
//! forms, and how it exits.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::io::Write;
use std::process::{Command, Output, Stdio};

use crate::support::{Cluster, PROGRAM, plimsoll, refused, succeeded};
use plimsoll::key::{Key, KeyRange, Value as PlimsollValue};
use plimsoll::thunk::Put;
use serde_json::{Value, json};

async fn one_node() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.start(1, &[1]).await;
    cluster
}

/// Runs each of these functions on one node, and on two nodes with a group each.
macro_rules! with_and_without_groups {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[tokio::test(flavor = "multi_thread")]
            async fn without_groups() {
                super::$test(super::one_node().await).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn with_groups() {
                super::$test(super::Cluster::of_groups(2, 1).await).await;
            }
        }
    )*};
}

with_and_without_groups!(
    a_transaction_takes_effect_as_a_whole_or_not_at_all,
    a_scan_of_more_than_a_node_answers_at_once_is_of_one_snapshot,
    a_watch_prints_what_follows_on_a_scan_and_a_place_that_was_printed,
    a_dry_run_tells_what_a_transaction_would_do_and_does_nothing,
    a_thunk_is_called_by_its_name_with_arguments_in_json
);

/// What a command printed in JSON.
async fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let arguments: Vec<&str> = arguments.iter().copied().chain(["--json"]).collect();
    let printed = cluster.asked(&[1], &arguments).await;
    serde_json::from_str(&printed).expect("one JSON object and nothing else")
}

/// What a command printed in JSON that ended with status 1, and what it said.
async fn failed(cluster: &Cluster, arguments: &[&str]) -> (Value, String) {
    let arguments: Vec<&str> = arguments.iter().copied().chain(["--json"]).collect();
    let output = cluster.ask(&[1], &arguments).await;
    let told = refused(&output, 1);
    let printed = serde_json::from_slice(&output.stdout).expect("one JSON object and nothing else");
    (printed, told)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_put_is_got_and_what_is_deleted_is_gone() {
    let cluster = one_node().await;
    let text = cluster.asked(&[1], &["put", "a", "ein Wert"]).await;
    assert!(text.starts_with("committed ") && text.ends_with("@n1\n"), "{text}");
    assert_eq!(cluster.asked(&[1], &["get", "a"]).await, "ein Wert\n");
    assert_eq!(cluster.asked(&[1], &["get", "a", "--raw"]).await, "ein Wert");
    assert_eq!(cluster.asked(&[1], &["get", "61", "--hex"]).await, "65696e2057657274\n");
    let got = json(&cluster, &["get", "a"]).await;
    assert_eq!((&got["key"], &got["value"]), (&json!("a"), &json!("ein Wert")));

    // A value that begins with a hyphen, and an id under which it takes effect once.
    let put = json(&cluster, &["put", "b", "-1"]).await;
    assert_eq!(put["outcome"], "committed");
    let id = put["id"].as_str().unwrap();
    let again = json(&cluster, &["put", "b", "-1", "--id", id]).await;
    assert_eq!(again, put, "the first outcome is told");
    for other in [&["put", "b", "-2", "--id", id][..], &["delete", "b", "--id", id]] {
        let (other, why) = failed(&cluster, other).await;
        assert_eq!(other["outcome"], "aborted");
        assert!(why.contains("for another thunk or other arguments"), "{why}");
    }
    let got = json(&cluster, &["get", "b"]).await;
    assert_eq!((&got["value"], &got["timestamp"]), (&json!("-1"), &put["timestamp"]));

    assert_eq!(json(&cluster, &["delete", "b"]).await["removed"], json!(true));
    assert_eq!(json(&cluster, &["delete", "b"]).await["removed"], json!(false));
    let output = cluster.ask(&[1], &["get", "b", "--json"]).await;
    let told = refused(&output, 3);
    assert!(told.contains("there is nothing at \"b\""), "{told}");
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(printed["value"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_taken_from_a_file_as_it_is() {
    let cluster = one_node().await;
    let path = cluster.folder().join("value");
    let bytes = [&[0, 255, b'\n'][..], &[b'x'; 200_000]].concat();
    std::fs::write(&path, &bytes).unwrap();
    cluster
        .asked(&[1], &["put", "a", "--file", path.to_str().unwrap()])
        .await;
    assert_eq!(cluster.ask(&[1], &["get", "a", "--raw"]).await.stdout, bytes);
    std::fs::write(&path, vec![0; (1 << 20) + 1]).unwrap();
    let output = cluster.ask(&[1], &["put", "a", "--file", path.to_str().unwrap()]).await;
    let told = refused(&output, 2);
    assert!(told.contains("exceeds the value limit of 1048576 bytes"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_go_in_and_out_as_hex() {
    let cluster = one_node().await;
    cluster.asked(&[1], &["put", "ff00", "1b5b324a", "--hex"]).await;
    let entries = |scanned: Value| scanned["entries"][0].clone();
    let scanned = entries(json(&cluster, &["scan"]).await);
    assert_eq!(
        (&scanned["key"], &scanned["value"]),
        (&json!({ "hex": "ff00" }), &json!("\u{1b}[2J"))
    );
    let scanned = entries(json(&cluster, &["scan", "--hex"]).await);
    assert_eq!(scanned["value"], json!({ "hex": "1b5b324a" }));
    let text = cluster.asked(&[1], &["scan"]).await;
    assert_eq!(
        text, "\"\\xff\\x00\"\t\"\\x1b[2J\"\n",
        "a terminal is not to be cleared"
    );
    let raw = cluster.ask(&[1], &["get", "ff00", "--hex", "--json"]).await;
    assert_eq!(raw.status.code(), Some(0));
    let told = refused(&cluster.ask(&[1], &["put", "fff", "00", "--hex"]).await, 2);
    assert!(told.contains("`fff` is not hexadecimal"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_has_bounds_a_limit_and_a_snapshot() {
    let cluster = one_node().await;
    let words = "put a 1 put b 2 put ba 3 put c 4 add n 7";
    let words: Vec<&str> = ["txn"].into_iter().chain(words.split(' ')).collect();
    let committed = json(&cluster, &words).await;
    let keys = async |arguments: &[&str]| {
        let text = cluster.asked(&[1], &[&["scan", "--number"], arguments].concat()).await;
        text.replace('\t', "=").replace('\n', " ")
    };
    assert_eq!(keys(&[]).await, "a=1 b=2 ba=3 c=4 n=7 ");
    assert_eq!(keys(&["--prefix", "b"]).await, "b=2 ba=3 ");
    assert_eq!(keys(&["--from", "b", "--to", "c"]).await, "b=2 ba=3 ");
    assert_eq!(keys(&["--from", "c"]).await, "c=4 n=7 ");
    assert_eq!(keys(&["--to", "b"]).await, "a=1 ");
    let limited = json(&cluster, &["scan", "--limit", "2"]).await;
    assert_eq!(
        (limited["entries"].as_array().unwrap().len(), &limited["more"]),
        (2, &json!(true))
    );

    let at = limited["at"].as_str().unwrap().to_owned();
    json(&cluster, &["put", "a", "new"]).await;
    assert_eq!(
        keys(&["--mode", &format!("at:{at}"), "--to", "b"]).await,
        "a=1 ",
        "the old snapshot"
    );
    let after = format!("after:{}", committed["timestamp"].as_str().unwrap());
    for mode in ["strict", &after, "bounded:60000", "snapshot"] {
        let found = keys(&["--mode", mode, "--from", "ba", "--to", "c"]).await;
        assert_eq!(found, "ba=3 ", "{mode}");
    }
    let told = refused(
        &cluster.ask(&[1], &["get", "a", "--mode", "at:4000000000000.0"]).await,
        1,
    );
    assert!(told.contains("ahead of this node's clock"), "{told}");
}

async fn a_transaction_takes_effect_as_a_whole_or_not_at_all(cluster: Cluster) {
    let words = "put a 1 delete b add counter 5 add counter -2 get a get b max high 3 append log x union set e absent b expect a 1 expect-number counter 3";
    let words: Vec<&str> = ["txn"].into_iter().chain(words.split(' ')).collect();
    let done = json(&cluster, &words).await;
    assert_eq!(done["outcome"], "committed");
    let results: Vec<String> = done["results"].as_array().unwrap().iter().map(told).collect();
    assert_eq!(
        results,
        [
            "put a",
            "delete b false",
            "add counter 5",
            "add counter 3",
            "get a 1",
            "get b nothing",
            "max high 3",
            "append log",
            "union set",
            "absent b",
            "expect a",
            "expect counter",
        ]
    );
    let (aborted, why) = failed(&cluster, &["txn", "put", "a", "2", "expect", "counter", "7"]).await;
    assert_eq!(aborted["outcome"], "aborted", "a number is not its digits");
    assert!(why.contains("expected \"7\" at \"counter\""), "{why}");
    assert_eq!(
        cluster.asked(&[1], &["get", "a"]).await,
        "1\n",
        "nothing of it took effect"
    );
    let (aborted, _) = failed(&cluster, &["txn", "add", "a", "1"]).await;
    assert!(
        aborted["reason"].as_str().unwrap().contains("no number of eight bytes"),
        "{aborted}"
    );

    let text = cluster.asked(&[1], &["txn", "add", "counter", "1", "get", "a"]).await;
    assert!(text.starts_with("add\tcounter\t4\nget\ta\t1\ncommitted "), "{text}");
    assert_eq!(cluster.asked(&[1], &["get", "counter", "--number"]).await, "4\n");
}

/// An operation and what it gave, in few words.
fn told(result: &Value) -> String {
    let word = |name: &str| result[name].as_str().unwrap().to_owned();
    let mut told = format!("{} {}", word("operation"), word("key"));
    for name in ["value", "removed"] {
        match result.get(name) {
            None => {}
            Some(Value::Null) => told += " nothing",
            Some(Value::String(text)) => told += &format!(" {text}"),
            Some(other) => told += &format!(" {other}"),
        }
    }
    told
}

/// Runs a command that reads this text from its standard input.
fn with_input(cluster: &Cluster, arguments: &[&str], text: &str) -> Output {
    let mut child = Command::new(PROGRAM)
        .args(arguments)
        .args(["--node", &format!("1={}", cluster.address(1)), "--cluster"])
        .arg(cluster.credentials("client"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_read_from_standard_input() {
    let cluster = one_node().await;
    let run = |text| with_input(&cluster, &["txn"], text);
    let output = run("# two keys\nput a a value of words\n\nput b 2\n");
    assert_eq!(
        output.status.code(),
        Some(0),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(cluster.asked(&[1], &["get", "a"]).await, "a value of words\n");
    for (text, expected) in [
        ("put a 1\nput b\n", "line 2: `put` is missing its value"),
        ("fly\n", "line 1: unknown operation `fly`"),
        ("# nothing\n", "no operations were given"),
    ] {
        let told = refused(&run(text), 2);
        assert!(told.contains(expected), "{told}");
    }
    assert_eq!(cluster.asked(&[1], &["get", "b"]).await, "2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_reverts_nothing_without_overwrite_and_an_empty_one_fails() {
    let cluster = one_node().await;
    let run = async |arguments: &[&str]| cluster.asked(&[1], arguments).await;
    assert!(refused(&with_input(&cluster, &["import"], ""), 1).contains("it has no rows"));
    succeeded(&with_input(&cluster, &["import", "--partial"], ""));

    run(&["txn", "put", "a", "1", "put", "b", "1"]).await;
    let exported = run(&["export"]).await;
    run(&["txn", "delete", "a", "put", "b", "2"]).await;
    let told = refused(&with_input(&cluster, &["import"], &exported), 1);
    assert!(told.contains("1 keys of the export exist with other values"), "{told}");
    assert_eq!(
        succeeded(&with_input(
            &cluster,
            &["import", "--overwrite", "--dry-run"],
            &exported
        )),
        "2 rows would be written, 1 of them over other values\n"
    );
    assert_eq!(run(&["scan"]).await, "b\t2\n");
    let overwritten = with_input(&cluster, &["import", "--overwrite"], &exported);
    assert!(refused(&overwritten, 0).contains("replacing 1 values"));
    assert_eq!(run(&["export"]).await, exported);

    // An interrupted import leaves a part of its rows.
    run(&["delete", "b"]).await;
    succeeded(&with_input(&cluster, &["import"], &exported));
    assert_eq!(run(&["export"]).await, exported);
    succeeded(&with_input(&cluster, &["import"], r#"{"key": "b", "value": "3"}"#));
    assert_eq!(run(&["get", "b"]).await, "3\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slip_in_a_range_or_a_bench_leaves_the_keys_of_users_alone() {
    let cluster = one_node().await;
    let rows = (0..11).map(|number| format!("{}\n", json!({ "key": format!("user/{number}"), "value": "1" })));
    succeeded(&with_input(&cluster, &["import"], &String::from_iter(rows)));
    for (arguments, cause) in [
        (&["delete", "--from", "tmp/"][..], "open at one end"),
        (&["delete", "--to", "v"], "open at one end"),
        (&["delete", "--from", "v", "--to", "u"], "swap the two"),
        (&["export", "--from", "v", "--to", "u"], "swap the two"),
    ] {
        let told = refused(&cluster.ask(&[1], arguments).await, 2);
        assert!(told.contains(cause), "{told}");
    }
    let bench = ["bench", "--seconds", "0.2", "--warm-up", "0", "--keys", "20"];
    assert!(refused(&with_input(&cluster, &bench, ""), 1).contains("--beside-data"));
    assert_eq!(cluster.asked(&[1], &["scan"]).await.lines().count(), 11);

    succeeded(&with_input(&cluster, &[&bench[..], &["--beside-data"]].concat(), ""));
    cluster.asked(&[1], &["delete", "--from", "user/9"]).await;
    succeeded(&with_input(&cluster, &bench, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_exported_is_imported_as_it_was() {
    let cluster = one_node().await;
    for start in [0, 100, 200] {
        let rows = (start..start + 100).flat_map(|row| ["put".to_owned(), format!("row/{row:03}"), format!("v{row}")]);
        let words: Vec<String> = ["txn".to_owned()].into_iter().chain(rows).collect();
        cluster
            .asked(&[1], &words.iter().map(String::as_str).collect::<Vec<_>>())
            .await;
    }
    cluster.asked(&[1], &["put", "--hex", "00ff", "ff00"]).await;
    let exported = cluster.asked(&[1], &["export"]).await;
    assert_eq!(exported.lines().count(), 301);
    assert_eq!(
        exported.lines().next(),
        Some(r#"{"key":{"hex":"00ff"},"value":{"hex":"ff00"},"first":true}"#)
    );
    let some = cluster.asked(&[1], &["export", "--prefix", "row/29"]).await;
    assert_eq!(some.lines().count(), 10);

    let other = one_node().await;
    let run = |text| with_input(&other, &["import", "--json"], text);
    let (head, tail) = exported.split_once('\n').unwrap();
    assert!(refused(&run(head), 1).contains("the last line of the export is missing"));
    assert!(refused(&run(tail), 1).contains("the first line of the export is missing"));
    assert!(with_input(&other, &["import", "--partial"], head).status.success());
    let imported = run(&exported);
    assert_eq!(String::from_utf8_lossy(&imported.stdout), "{\"rows\":301}\n");
    assert_eq!(other.asked(&[1], &["export"]).await, exported);
    let told = refused(&run("{\"key\": \"a\", \"value\": \"1\"}\n{\"key\": 5}\n"), 1);
    assert!(
        told.contains("line 2: ") && told.contains("; 1 rows are written"),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_transaction_is_told_and_doubt_is_ended() {
    let cluster = one_node().await;
    let put = json(&cluster, &["put", "a", "1"]).await;
    let id = put["id"].as_str().unwrap();
    for command in ["txn-status", "resolve"] {
        let known = json(&cluster, &[command, id]).await;
        assert_eq!(
            (&known["outcome"], &known["timestamp"]),
            (&json!("committed"), &put["timestamp"])
        );
        let text = cluster.asked(&[1], &[command, id]).await;
        assert!(text.starts_with("committed at "), "{text}");
    }
    let trace = json(&cluster, &["trace", id]).await;
    assert_eq!(
        (&trace["timestamp"], &trace["coordinator"]),
        (&put["timestamp"], &1.into())
    );
    let text = cluster.asked(&[1], &["trace", id]).await;
    assert!(text.contains(" ms  on the disks of a majority\n"), "{text}");
    // An id of the present that nobody has submitted: the other's with another end.
    let mut never = id.to_owned();
    let last = if never.ends_with('0') { "1" } else { "0" };
    never.replace_range(never.len() - 1.., last);
    assert_eq!(json(&cluster, &["txn-status", &never]).await["outcome"], "none");
    let told = refused(&cluster.ask(&[1], &["trace", &never]).await, 3);
    assert!(told.contains("no reachable node issued"), "{told}");
    let resolved = json(&cluster, &["resolve", &never]).await;
    assert_eq!(resolved["outcome"], "cancelled");
    assert_eq!(json(&cluster, &["txn-status", &never]).await["outcome"], "cancelled");
    let (late, why) = failed(&cluster, &["put", "a", "2", "--id", &never]).await;
    assert_eq!(late["outcome"], "aborted");
    assert!(why.contains("was cancelled by"), "{why}");

    // One of the year 2001.
    let old = "00e2f5c0-6c00-7000-8000-000000000000";
    let (expired, why) = failed(&cluster, &["resolve", old]).await;
    assert_eq!(expired["outcome"], "expired");
    assert!(why.contains("whether it did is no longer known"), "{why}");
    let told = refused(&cluster.ask(&[1], &["resolve", "12"]).await, 2);
    assert!(told.contains("a UUIDv7"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn how_the_node_stands_and_who_the_members_are() {
    let cluster = one_node().await;
    // A node listens before it has caught up with the time.
    cluster.asked(&[1], &["put", "ready", "yes"]).await;
    let status = json(&cluster, &["status"]).await;
    let node = &status["nodes"][0];
    assert_eq!(
        (&node["node"], &node["state"], &node["members"]),
        (&json!(1), &json!("sound"), &json!([1]))
    );
    for key in ["epoch", "watermark_behind_ms", "evaluated_behind_ms"] {
        assert!(node[key].is_i64(), "{key} in {status}");
    }
    let text = cluster.asked(&[1], &["status"]).await;
    assert!(text.starts_with("node  epoch") && text.contains("sound"), "{text}");
    let members = json(&cluster, &["member", "list"]).await;
    assert_eq!(
        (&members["members"], &members["coordinators"]),
        (&json!([1]), &json!([1]))
    );
    assert_eq!(cluster.asked(&[1], &["member", "list"]).await, "n1\n");
    for (arguments, expected) in [
        (&["member", "remove", "7"][..], "n7 is not a member"),
        (&["member", "remove", "1", "--at", "1"], "n1 is the last member"),
        (&["member", "remove", "1"], "n1 is the last member"),
        (
            &["member", "coordinators", "n1,n7"],
            "n7 is not a member, so it cannot coordinate",
        ),
    ] {
        let told = refused(&cluster.ask(&[1], arguments).await, 1);
        assert!(told.contains(expected), "{arguments:?}: {told}");
    }
    let told = refused(&cluster.ask(&[1], &["member", "coordinators", "0"]).await, 2);
    assert!(told.contains("a number of nodes (at least 1)"), "{told}");
    cluster.asked(&[1], &["member", "coordinators", "n1"]).await;
    assert_eq!(json(&cluster, &["member", "list"]).await["placement"], "n1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_the_others_need_is_not_removed_and_why_is_told() {
    let mut cluster = Cluster::new(2);
    let (first, second) = (1, 2);
    cluster.start(first, &[1, 2]).await;
    cluster.start(second, &[1, 2]).await;
    cluster.asked(&[first, second], &["put", "fruit", "apple"]).await;
    cluster.kill(second).await;
    let told = refused(&cluster.ask(&[first], &["member", "remove", "1"]).await, 1);
    assert!(told.contains("no majority"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_cannot_be_reached_is_told_of() {
    let cluster = one_node().await;
    let other = Cluster::new(1);
    let node = format!("1={}", cluster.address(1));
    // The cause is known only after a handshake, which can take seconds on a loaded machine.
    let at = |folder: &str, more: &[&str]| {
        plimsoll(
            &[
                &["get", "a", "--cluster", folder, "--node", &node, "--deadline", "10"],
                more,
            ]
            .concat(),
        )
    };
    let foreign = other.credentials("client");
    let told = refused(&at(foreign.to_str().unwrap(), &[]), 1);
    assert!(
        told.contains(": cannot connect to n1: its certificate is not signed by any authority"),
        "{told}"
    );
    let told = refused(&at("no-such-folder", &[]), 1);
    assert!(
        told.contains("no-such-folder/certificate.pem: cannot be read"),
        "{told}"
    );
    let own = cluster.credentials("client");
    let told = refused(&at(own.to_str().unwrap(), &["--node", "2"]), 2);
    assert!(told.contains("1=db1.example.org:7400"), "{told}");
    let told = refused(&plimsoll(&["get", "a"]), 2);
    assert!(told.contains("--cluster") && told.contains("--node"), "{told}");

    let nowhere = [
        "--cluster",
        own.to_str().unwrap(),
        "--node",
        "7=127.0.0.1:9",
        "--deadline",
        "1",
    ];
    let told = |arguments: &[&str]| refused(&plimsoll(&[arguments, &nowhere].concat()), 1);
    assert!(told(&["status"]).contains("n7 does not answer"));
    let foreign = [
        "status",
        "--cluster",
        foreign.to_str().unwrap(),
        "--node",
        &node,
        "--json",
    ];
    let asked = ["txn-status", "0198f0c0-0000-7000-8000-000000000000"];
    let why = refused(&plimsoll(&[&asked[..], &foreign[1..5]].concat()), 1);
    assert!(
        why.contains("no node answers") && why.contains("not signed by any"),
        "{why}"
    );
    let status: Value = serde_json::from_slice(&plimsoll(&foreign).stdout).unwrap();
    let reason = status["nodes"][0]["reason"].as_str().unwrap();
    assert!(reason.contains("not signed by any authority"), "{reason}");
    assert!(told(&["member", "list"]).contains("no node answers"));
    assert!(told(&["member", "add", "2"]).contains("no member that could carry out the change answers"));
    let output = plimsoll(&[&["put", "a", "1", "--json"], &nowhere[..]].concat());
    assert_eq!(output.status.code(), Some(1));
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    // Where the deadline comes first, the handle does not know whether the last attempt has got
    // through.
    let outcome = printed["outcome"].as_str().unwrap();
    assert!(["refused", "unknown"].contains(&outcome), "{printed}");
}

async fn a_scan_of_more_than_a_node_answers_at_once_is_of_one_snapshot(cluster: Cluster) {
    const VALUE_BYTES: usize = 900_000;
    let database = cluster.handle(&[1]).await;
    let value = |letter: u8| PlimsollValue::new(vec![letter; VALUE_BYTES]);
    for number in 0..12 {
        let key = Key::from(format!("big/{number:02}").as_str());
        let entries = vec![(key, value(b'a' + number))];
        database.submit(&Put { entries }).await.unwrap();
    }
    // An unoptimised build on a loaded machine needs longer for this than the default deadline.
    let all = json(&cluster, &["scan", "--deadline", "120"]).await;
    let entries = all["entries"].as_array().unwrap();
    let found: Vec<_> = entries.iter().map(|entry| entry["value"].as_str().unwrap()).collect();
    assert_eq!((found.len(), &all["more"]), (12, &json!(false)));
    for (found, letter) in found.iter().zip(b'a'..) {
        assert_eq!(found.len(), VALUE_BYTES);
        assert!(found.bytes().all(|byte| byte == letter));
    }
    // The library reads them in pages too.
    let entries = database.scan(KeyRange::prefix("big/".into()), 100).await.unwrap();
    assert_eq!(entries.len(), 12);
}

async fn a_watch_prints_what_follows_on_a_scan_and_a_place_that_was_printed(cluster: Cluster) {
    json(&cluster, &["put", "a/1", "old"]).await;
    let scanned = json(&cluster, &["scan", "--prefix", "a/"]).await;
    let at = scanned["at"].as_str().unwrap().to_owned();
    let words = "put a/1 new put b/1 beside add a/2 7";
    let words: Vec<&str> = ["txn"].into_iter().chain(words.split(' ')).collect();
    let both = json(&cluster, &words).await;
    let deleted = json(&cluster, &["delete", "a/1"]).await;
    let place = |committed: &Value| committed["timestamp"].as_str().unwrap().to_owned();
    let (both, deleted) = (place(&both), place(&deleted));
    let watch = ["watch", "--prefix", "a/", "--number", "--after"];
    let text = cluster
        .asked(&[1], &[&watch[..], &[&at, "--count", "3"]].concat())
        .await;
    let expected = format!("{both}\tput\ta/1\tnew\n{both}\tput\ta/2\t7\n{deleted}\tdelete\ta/1\n");
    assert_eq!(text, expected);
    let last = json(&cluster, &[&watch[..], &[&both, "--count", "1"]].concat()).await;
    assert_eq!(last, json!({ "timestamp": deleted, "key": "a/1", "value": null }));

    // Without a place it begins now, and waits.
    let watching = cluster.asked(&[1], &["watch", "--from", "c", "--count", "1"]);
    tokio::pin!(watching);
    let text = loop {
        tokio::select! {
            text = &mut watching => break text,
            put = json(&cluster, &["put", "c", "1"]) => assert_eq!(put["outcome"], "committed"),
        }
    };
    assert!(text.contains("\tput\tc\t") && text.ends_with('\n'), "{text}");

    let told = refused(&cluster.ask(&[1], &["watch", "--after", "1.0"]).await, 1);
    assert!(told.contains("scan the range"), "{told}");
    let told = refused(&cluster.ask(&[1], &["watch", "--after", "now"]).await, 2);
    assert!(told.contains("`now` is not a valid position"), "{told}");
}

async fn a_dry_run_tells_what_a_transaction_would_do_and_does_nothing(cluster: Cluster) {
    json(&cluster, &["put", "a", "1"]).await;
    let tried = ["txn", "--dry-run", "put", "b", "2", "delete", "a", "add", "n", "3"];
    let text = cluster.asked(&[1], &[&tried[..], &["--number"]].concat()).await;
    let expected = "put\tb\tdone\ndelete\ta\tremoved\nadd\tn\t3\nwould delete\ta\nwould write\tb\t2\nwould write\tn\t3\nnothing was";
    assert!(text.starts_with(expected), "{text}");
    let run = json(&cluster, &tried).await;
    assert_eq!(
        (&run["outcome"], &run["writes"][0]),
        (&json!("would commit"), &json!({ "key": "a", "value": null }))
    );
    let (run, told) = failed(&cluster, &["txn", "--dry-run", "expect", "a", "2", "put", "a", "3"]).await;
    assert_eq!(run["outcome"], "would abort");
    assert!(told.contains("it would abort"), "{told}");
    assert_eq!(cluster.asked(&[1], &["scan"]).await, "a\t1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bench_beside_another_one_finds_its_invariant_kept() {
    let cluster = one_node().await;
    let (credentials, node) = (cluster.credentials("client"), format!("1={}", cluster.address(1)));
    let place = ["--cluster", credentials.to_str().unwrap(), "--node", &node];
    // More accounts than one query names, so that they are read in parts while money moves.
    let load = [
        "bench",
        "--json",
        "--workload",
        "transfer",
        "--keys",
        "30000",
        "--clients",
        "8",
        "--warm-up",
        "0",
    ];
    let bench = |seconds| {
        let arguments = [&load[..], &place, &["--seconds", seconds]].concat();
        let cluster = &cluster;
        async move {
            let report: Value = serde_json::from_str(&cluster.asked(&[1], &arguments).await).unwrap();
            report["invariant"].clone()
        }
    };
    let (long, first, second) = tokio::join!(bench("8"), bench("1"), bench("3"));
    assert_eq!([long, first, second], ["holds"; 3]);
}

async fn a_thunk_is_called_by_its_name_with_arguments_in_json(cluster: Cluster) {
    let transfer = r#"{"from": 1, "to": 2, "amount": 3, "start": 10}"#;
    let called = json(&cluster, &["call", "workload.transfer", transfer]).await;
    assert_eq!(
        (&called["outcome"], called["output"].is_array()),
        (&json!("committed"), true),
        "{called}"
    );
    let id = called["id"].as_str().unwrap();
    let again = json(&cluster, &["call", "workload.transfer@1", transfer, "--id", id]).await;
    assert_eq!(again, called, "the first outcome is told");
    let got = cluster
        .asked(&[1], &["call", "plimsoll.get", r#"{"keys": ["nothing"]}"#])
        .await;
    assert_eq!(got, "[null]\n");
    for (thunk, arguments, expected) in [
        ("workload.transfer", "{}", "missing field `from`"),
        ("workload.transfer", "{} {}", "missing field `from`"),
        ("workload.transfer@9", transfer, "it has the versions [1]"),
        (
            "plimsoll.get",
            r#"{"keys": []} 5"#,
            "unexpected data after the arguments",
        ),
    ] {
        let told = refused(&cluster.ask(&[1], &["call", thunk, arguments]).await, 2);
        assert!(told.contains(expected), "{thunk} {arguments}: {told}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_nobody_hears_cannot_join_and_that_is_told_by_the_deadline() {
    let cluster = one_node().await;
    let (told, why) = failed(&cluster, &["member", "add", "9"]).await;
    assert_eq!(told["outcome"], "refused");
    assert!(
        why.contains("n9 is not reachable; start it with an empty data directory"),
        "{why}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_whose_reader_has_read_enough_ends_without_a_word() {
    let cluster = one_node().await;
    let mut watch = Command::new(PROGRAM)
        .args(["watch", "--prefix", "w/"])
        .env("PLIMSOLL_CREDENTIALS", cluster.credentials("client"))
        .env("PLIMSOLL_NODES", format!("1={}", cluster.address(1)))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // As `head` does, which ends.
    drop(watch.stdout.take());
    while watch.try_wait().unwrap().is_none() {
        cluster.asked(&[1], &["put", "w/1", "x"]).await;
    }
    let output = watch.wait_with_output().unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !told.contains("error"), "{told}");
}
