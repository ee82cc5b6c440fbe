//! Every kind of input file, as editors and other systems save it; and users' text on a terminal.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output};

use crate::support::{Cluster, PROGRAM, plimsoll, refused, succeeded};

/// The same text in the forms in which it may be saved.
fn saved(clean: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let spaced: String = clean.lines().map(|line| format!("\n \t\n  {line} \t\n")).collect();
    vec![
        clean.trim_end().into(),
        clean.replace('\n', "\r").into(),
        format!("# A title\n{spaced}").into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
    ]
}

fn name(path: &Path) -> &str {
    path.to_str().unwrap()
}

async fn one_node() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.start(1, &[1]).await;
    cluster
}

/// All rows, without the marks of the first and the last one.
async fn exported(cluster: &Cluster) -> String {
    let lines = cluster.asked(&[1], &["export"]).await;
    lines.replace(r#","first":true"#, "").replace(r#","last":true"#, "")
}

/// Runs a command on a file with these bytes: by its name, or else as standard input.
fn run(cluster: &Cluster, command: &str, bytes: &[u8], is_named: bool) -> Output {
    let path = cluster.folder().join("input");
    fs::write(&path, bytes).unwrap();
    Command::new(PROGRAM)
        .args([command, if is_named { name(&path) } else { "-" }])
        .args(["--node", &format!("1={}", cluster.address(1)), "--cluster"])
        .arg(cluster.credentials("client"))
        .stdin(File::open(if is_named { Path::new("/dev/null") } else { &path }).unwrap())
        .output()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_and_imports_write_the_same_rows_however_they_were_saved() {
    let cluster = one_node().await;
    let rows = "{\"key\":\"a/my key\",\"value\":\"Zürich\"}\n{\"key\":\"a/name\",\"value\":\"Ann Lee\"}\n";
    let script = "put \"a/my key\"\tZürich\nput  a/name  Ann Lee\n";
    for (command, clean) in [("txn", script), ("import", rows)] {
        for (number, bytes) in saved(clean).iter().enumerate() {
            succeeded(&run(&cluster, command, bytes, number % 2 == 0));
            assert_eq!(exported(&cluster).await, rows, "{command} {number}");
            cluster.asked(&[1], &["delete", "--prefix", "a/"]).await;
        }
    }
    for (command, bytes, status, cause) in [
        ("txn", &b"My script\nput a 1\n"[..], 2, "line 1: unknown operation `My`"),
        ("txn", b"put;a;1\n", 2, "line 1: unknown operation `put;a;1`"),
        ("txn", b"put a 1\nput b Z\xfcrich\n", 2, "line 2 is not valid UTF-8"),
        ("import", b"\r\nkey;value\r\n", 1, "line 2: expected value at column 1"),
        ("import", b"My rows\n", 1, "each line must be one JSON object"),
        ("import", b"\n\"Z\xfcrich\"\n", 1, "line 2 is not valid UTF-8"),
    ] {
        let told = refused(&run(&cluster, command, bytes, true), status);
        assert!(told.contains("input: ") && told.contains(cause), "{told}");
    }
    for command in ["txn", "import"] {
        let told = refused(&cluster.ask(&[1], &[command, "missing.txt"]).await, 2);
        assert!(told.to_lowercase().contains("missing.txt: no such file"), "{told}");
    }
    assert_eq!(exported(&cluster).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_writes_exactly_the_rows_above_a_bad_line() {
    let cluster = one_node().await;
    let row = |number| format!("{{\"key\":\"r{number:04}\",\"value\":\"v\"}}\n");
    let above: String = (0..2_050).map(row).collect();
    let input = format!("{above}bad\n{}", row(9_999));
    let told = refused(&run(&cluster, "import", input.as_bytes(), false), 1);
    assert!(
        told.contains("line 2051: ") && told.contains("; 2050 rows are written"),
        "{told}"
    );
    assert_eq!(exported(&cluster).await, above);
}

#[test]
fn a_configuration_is_the_same_however_it_was_saved() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.toml");
    let printed = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        plimsoll(&["serve", "--print-config", "--config", name(&path)])
    };
    let clean = "tick = \"3ms\"\n[peers]\n2 = \"db2:7400\"\n";
    let expected = succeeded(&printed(clean.as_bytes()));
    assert!(expected.contains("tick = \"3ms\""), "{expected}");
    for bytes in saved(clean) {
        assert_eq!(succeeded(&printed(&bytes)), expected);
    }
    let told = refused(&printed(b"\r\nMy \x1b[2Jnode\r\n"), 2);
    assert!(told.contains("line 2") && !told.contains('\x1b'), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_allow_the_same_however_they_were_saved() {
    const TOKEN: &str = "9f86d081884c7d659a2feaa0c55ad015";
    let mut cluster = Cluster::new(1);
    let path = cluster.folder().join("tokens");
    for bytes in saved(&format!("reader\t{TOKEN}  shop keys=a\\,b keys=c\n")) {
        fs::write(&path, bytes).unwrap();
        let settings = "http = '127.0.0.1:0'\nhttp_tokens = 'tokens'";
        cluster.start_with(1, &[1], settings, "it answers").await;
        cluster.asked(&[1], &["put", "a", "1"]).await;
        let log = cluster.log(1);
        let address = log.split("it answers http://").nth(1).unwrap().lines().next().unwrap();
        for (prefix, status) in [("a,b", "200"), ("c", "200"), ("a", "403")] {
            let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
            let headers = format!("Host: {address}\r\nAuthorization: Bearer {TOKEN}\r\nConnection: close");
            write!(stream, "GET /v1/scan?prefix={prefix} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
            stream.read_to_string(&mut answer).unwrap();
            assert_eq!(answer.split(' ').nth(1), Some(status), "{prefix}: {answer}");
        }
        cluster.kill(1).await;
    }
    for (text, cause) in [
        (format!("writer {TOKEN} shop keys=a/,b/"), "line 1: `a/,b/` has a comma"),
        (format!("\nwriter;{TOKEN}"), "line 2: expected a role"),
        (format!("Our tokens\nwriter {TOKEN}"), "line 1: expected a role"),
    ] {
        fs::write(&path, text).unwrap();
        let arguments = ["serve", "--listen", "127.0.0.1:0", "--http-tokens", name(&path)];
        let told = refused(&plimsoll(&arguments), 2);
        assert!(told.contains(cause) && !told.contains(TOKEN), "{told}");
    }
    let told = refused(&plimsoll(&["certs", "client", "--keys", "a/,b/"]), 2);
    assert!(told.contains("has a comma"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_and_revocations_hold_however_they_were_saved() {
    let mut cluster = Cluster::new(1);
    let [authority, node, admin] = ["authority", "node-1", "admin"].map(|who| cluster.credentials(who));
    let certs = |command, folder: &Path| plimsoll(&["certs", command, name(folder), "--authority", name(&authority)]);
    succeeded(&certs("revoke", &admin));
    succeeded(&certs("trust", &node));
    let mut files = Vec::new();
    for who in ["authority", "node-1", "client"] {
        for entry in fs::read_dir(cluster.credentials(who)).unwrap() {
            let path = entry.unwrap().path();
            files.push((saved(&fs::read_to_string(&path).unwrap()), path));
        }
    }
    for form in 0..saved("").len() {
        for (forms, path) in &files {
            fs::write(path, &forms[form]).unwrap();
        }
        cluster.start(1, &[1]).await;
        cluster.asked(&[1], &["put", "a", "1"]).await;
        let told = refused(&cluster.ask_as("admin", &[1], &["get", "a"]).await, 1);
        assert!(told.contains("revoked"), "{form}: {told}");
        cluster.kill(1).await;
        succeeded(&certs("renew", &node));
        succeeded(&certs("trust", &admin));
        let shown = succeeded(&plimsoll(&["certs", "show", name(&admin)]));
        assert!(shown.contains(", revoked,"), "{form}: {shown}");
    }
    fs::write(authority.join("revoked.txt"), "\nRevoked certificates\n").unwrap();
    let told = refused(&certs("trust", &node), 1);
    assert!(told.contains("revoked.txt: line 2: "), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_reach_the_terminal_only_with_raw() {
    let cluster = one_node().await;
    let text = "a\x1b[2J\u{9b}b";
    cluster.asked(&[1], &["put", text, text]).await;
    let keys = serde_json::json!({ "keys": [text] }).to_string();
    for arguments in [
        &["scan"][..],
        &["scan", "--json"],
        &["txn", "absent", text],
        &["txn", "absent", text, "--json"],
        &["txn", text, "a"],
        &["call", text, "{}"],
        &["call", "plimsoll.get", &keys],
        &["get", "a", "--mode", text],
        &["import", text],
    ] {
        let Output { stdout, stderr, .. } = cluster.ask(&[1], arguments).await;
        let shown = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(shown.contains('b') && !shown.contains(['\x1b', '\u{9b}']), "{shown:?}");
    }
    assert_eq!(cluster.asked(&[1], &["get", text, "--raw"]).await, text);
}
