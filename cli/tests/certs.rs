//! The certificates that the real program makes: which files, who may read them, and that nothing
//! is overwritten.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::path::Path;

use crate::support::{plimsoll, refused, succeeded};
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Caller, Credentials, CredentialsFiles};
use plimsoll::role::Client;
use serde_json::Value;

const FILES: [&str; 3] = ["authority.pem", "certificate.pem", "key.pem"];

fn credentials(folder: &Path) -> Credentials {
    let files = CredentialsFiles {
        certificate: folder.join("certificate.pem"),
        key: folder.join("key.pem"),
        authority: folder.join("authority.pem"),
    };
    Credentials::read(&files).unwrap()
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn all_that_a_cluster_needs_is_made_and_belongs_together() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("new/credentials");
    let made = succeeded(&plimsoll(&[
        "certs",
        "all",
        "--nodes",
        "3",
        "--json",
        "--out",
        out.to_str().unwrap(),
    ]));
    let made: Value = serde_json::from_str(&made).unwrap();
    assert_eq!(
        names(&out),
        ["admin", "authority", "client", "node-1", "node-2", "node-3"]
    );
    let cluster = made["cluster"].as_str().unwrap();
    for (name, caller) in [
        ("client", Caller::Writer("client".parse().unwrap())),
        ("admin", Caller::Admin("admin".parse().unwrap())),
        ("node-1", Caller::Node(NodeId::new(1))),
        ("node-3", Caller::Node(NodeId::new(3))),
    ] {
        assert_eq!(names(&out.join(name)), FILES);
        let credentials = credentials(&out.join(name));
        assert_eq!(
            (credentials.caller(), credentials.cluster().to_string().as_str()),
            (caller, cluster)
        );
    }
    for file in made["files"].as_array().unwrap() {
        assert!(
            fs::metadata(file.as_str().unwrap()).is_ok(),
            "{file} is said to be there"
        );
    }
    assert_eq!(made["files"].as_array().unwrap().len(), 18);
}

#[cfg(unix)]
#[test]
fn only_the_owner_reads_a_key() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    succeeded(&plimsoll(&["certs", "all", "--nodes", "1", "--out", out]));
    for name in ["authority", "node-1", "client"] {
        let mode = |file: &str| {
            let metadata = fs::metadata(folder.path().join(name).join(file)).unwrap();
            metadata.permissions().mode() & 0o777
        };
        assert_eq!(mode("key.pem"), 0o600, "{name}");
        assert_ne!(mode("certificate.pem") & 0o400, 0, "{name}");
    }
}

#[test]
fn a_node_and_a_client_are_added_to_an_authority_that_is_there() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (authority, node, client) = (path("authority"), path("n4"), path("c"));
    let id = "000102030405060708090a0b0c0d0e0f";
    let made = succeeded(&plimsoll(&["certs", "authority", "--out", &authority, "--cluster", id]));
    assert!(made.starts_with(&format!("cluster {id}\n")), "{made}");
    succeeded(&plimsoll(&[
        "certs",
        "node",
        "4",
        "--authority",
        &authority,
        "--out",
        &node,
        "--days",
        "30",
    ]));
    succeeded(&plimsoll(&[
        "certs",
        "client",
        "ann",
        "--role",
        "reader",
        "--keys",
        "orders/",
        "--authority",
        &authority,
        "--out",
        &client,
    ]));
    let node = credentials(&folder.path().join("n4"));
    assert_eq!(node.caller(), Caller::Node(NodeId::new(4)));
    assert_eq!(
        node.cluster(),
        ClusterId::new(0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f)
    );
    let mut ann: Client = "ann".parse().unwrap();
    ann.scope.keys.push("orders/".into());
    assert_eq!(credentials(&folder.path().join("c")).caller(), Caller::Reader(ann));
    assert_eq!(shown(&path("c"))["keys"][0], "orders/");
}

#[test]
fn nothing_is_overwritten_and_nothing_is_left_half_made() {
    let folder = tempfile::tempdir().unwrap();
    let node = folder.path().join("node-2");
    fs::create_dir(&node).unwrap();
    fs::write(node.join("key.pem"), "mine").unwrap();
    let out = folder.path().to_str().unwrap();
    let told = refused(&plimsoll(&["certs", "all", "--nodes", "3", "--out", out]), 1);
    assert!(
        told.contains("node-2/key.pem already exists and was not overwritten"),
        "{told}"
    );
    assert_eq!(fs::read_to_string(node.join("key.pem")).unwrap(), "mine");
    assert_eq!(
        names(folder.path()),
        ["node-2"],
        "what is in the way is found before the first file is written"
    );
}

#[test]
fn an_authority_whose_halves_do_not_belong_together_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    for name in ["one", "two"] {
        succeeded(&plimsoll(&["certs", "authority", "--out", &path(name)]));
    }
    let node = |authority: &str| plimsoll(&["certs", "node", "1", "--authority", authority, "--out", &path("n1")]);
    fs::copy(path("two/key.pem"), path("one/key.pem")).unwrap();
    let told = refused(&node(&path("one")), 1);
    assert!(told.contains("do not match"), "{told}");
    let told = refused(&node(&path("none")), 1);
    assert!(told.contains("none/certificate.pem: cannot be read"), "{told}");
    succeeded(&node(&path("two")));
    let told = refused(&node(&path("n1")), 1);
    assert!(told.contains("not to an authority"), "{told}");
}

#[test]
fn arguments_that_cannot_be_used() {
    for (arguments, expected) in [
        (
            &["certs", "all", "--nodes", "0", "--out", "x"][..],
            "0 is not in 1..=31",
        ),
        (
            &["certs", "node", "0", "--authority", "x", "--out", "y"],
            "0 is not in 1..",
        ),
        (
            &["certs", "authority", "--out", "x", "--cluster", "12"],
            "32 hexadecimal digits",
        ),
        (
            &[
                "certs",
                "authority",
                "--out",
                "x",
                "--cluster",
                "+0102030405060708090a0b0c0d0e0f0",
            ],
            "32 hexadecimal digits",
        ),
        (&["certs", "client", "--out", "x"], "--authority"),
        (
            &["certs", "client", "Ann", "--authority", "x", "--out", "y"],
            "is not a valid client name",
        ),
        (
            &[
                "certs",
                "client",
                "ann",
                "--role",
                "node",
                "--authority",
                "x",
                "--out",
                "y",
            ],
            "invalid value 'node'",
        ),
    ] {
        let told = refused(&plimsoll(arguments), 2);
        assert!(told.contains(expected), "{arguments:?}: {told}");
    }
}

/// What `certs show` says of one folder.
fn shown(folder: &str) -> Value {
    let told = succeeded(&plimsoll(&["certs", "show", folder, "--json"]));
    let mut told: Value = serde_json::from_str(&told).unwrap();
    told["certificates"][0].take()
}

#[test]
fn certificates_end_and_are_shown_renewed_and_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    succeeded(&plimsoll(&[
        "certs",
        "all",
        "--nodes",
        "1",
        "--out",
        &path(""),
        "--days",
        "3",
    ]));
    let (authority, node, client) = (path("authority"), path("node-1"), path("client"));
    let before = shown(&client);
    assert_eq!(
        (&before["role"], &before["name"], &before["state"], &before["days_left"]),
        (&"writer".into(), &"client".into(), &"holds".into(), &3.into())
    );
    let key = fs::read_to_string(folder.path().join("client/key.pem")).unwrap();
    succeeded(&plimsoll(&["certs", "renew", &client, "--authority", &authority]));
    let after = shown(&client);
    assert_eq!((&after["name"], &after["days_left"]), (&"client".into(), &90.into()));
    assert_ne!(before["serial"], after["serial"]);
    assert_eq!(fs::read_to_string(folder.path().join("client/key.pem")).unwrap(), key);
    credentials(Path::new(&client));

    // The one that was lost is known by its number alone, the other by its folder.
    let lost = before["serial"].as_str().unwrap();
    succeeded(&plimsoll(&[
        "certs",
        "revoke",
        &client,
        lost,
        lost,
        "--authority",
        &authority,
    ]));
    let list = fs::read_to_string(folder.path().join("authority/revoked.txt")).unwrap();
    assert_eq!(
        list,
        format!("{} writer client\n{lost}\n", after["serial"].as_str().unwrap())
    );
    assert_eq!(shown(&client)["state"], "holds", "nobody has been told yet");
    succeeded(&plimsoll(&[
        "certs",
        "trust",
        &node,
        &client,
        "--authority",
        &authority,
    ]));
    assert_eq!(shown(&client)["state"], "revoked");
    assert_eq!(shown(&node)["state"], "holds");
    assert_eq!(shown(&authority)["role"], "authority");
    let told = refused(
        &plimsoll(&["certs", "revoke", &authority, "--authority", &authority]),
        1,
    );
    assert!(told.contains("an authority cannot be revoked"), "{told}");
    let told = refused(&plimsoll(&["certs", "revoke", "ann", "--authority", &authority]), 1);
    assert!(
        told.contains("no such directory") && told.contains("is not a valid serial number"),
        "{told}"
    );
}

#[test]
fn no_revocation_is_lost_and_a_short_name_is_no_serial_number() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    succeeded(&plimsoll(&["certs", "all", "--nodes", "1", "--out", &path("")]));
    let certs = |command, whose: &str| plimsoll(&["certs", command, whose, "--authority", &path("authority")]);
    assert!(refused(&certs("revoke", "db01"), 1).contains("serial=db01"));
    fs::write(path("authority/revoked.txt"), "aa01").unwrap();
    succeeded(&certs("revoke", "serial=db01"));
    for command in ["trust", "renew"] {
        fs::write(path("node-1/revoked.txt"), "4a:0f a stolen laptop\nAA01").unwrap();
        succeeded(&certs(command, &path("node-1")));
        let list = fs::read_to_string(path("node-1/revoked.txt")).unwrap();
        assert_eq!(list, "aa01\ndb01\n4a:0f a stolen laptop\n");
    }
}

#[test]
fn an_authority_takes_the_place_of_another() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    succeeded(&plimsoll(&["certs", "all", "--nodes", "1", "--out", &path("")]));
    let (old, new, node) = (path("authority"), path("next"), path("node-1"));
    succeeded(&plimsoll(&["certs", "authority", "--after", &old, "--out", &new]));
    let trusted = |folder: &str| {
        let text = fs::read_to_string(Path::new(folder).join("authority.pem")).unwrap();
        text.matches("BEGIN CERTIFICATE").count()
    };
    assert_eq!((trusted(&old), trusted(&new)), (1, 2));
    succeeded(&plimsoll(&["certs", "renew", &node, "--authority", &new]));
    assert_eq!(trusted(&node), 2);
    credentials(Path::new(&node));
}

#[test]
fn a_node_keeps_its_hosts_when_it_is_renewed_unless_others_are_given() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let hosts = ["--host", "db1.example.org", "--host", "10.0.0.7", "--host", "fd00::7"];
    let out = path("");
    succeeded(&plimsoll(
        &[&["certs", "all", "--nodes", "1", "--out", &out][..], &hosts].concat(),
    ));
    let (authority, node, client) = (path("authority"), path("node-1"), path("client"));
    let renew =
        |more: &[&str]| plimsoll(&[&["certs", "renew", &node, &client, "--authority", &authority][..], more].concat());
    let expected = serde_json::json!(["db1.example.org", "10.0.0.7", "fd00::7"]);
    assert_eq!(shown(&node)["hosts"], expected);
    succeeded(&renew(&[]));
    assert_eq!(shown(&node)["hosts"], expected);
    assert_eq!(credentials(Path::new(&node)).caller(), Caller::Node(NodeId::new(1)));
    succeeded(&renew(&["--host", "localhost"]));
    assert_eq!(shown(&node)["hosts"], serde_json::json!(["localhost"]));
    assert_eq!(
        shown(&client)["hosts"],
        Value::Array(Vec::new()),
        "clients are not connected to"
    );
    for host in ["db1:7480", "https://db1", "node-2.0.plimsoll", ""] {
        let told = refused(&renew(&["--host", host]), 2);
        assert!(told.contains("is not a valid host; give a name such as"), "{told}");
    }
}

#[test]
fn another_clusters_authority_is_neither_trusted_nor_asked_to_revoke() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    for cluster in ["shop", "staging"] {
        succeeded(&plimsoll(&["certs", "all", "--nodes", "1", "--out", &path(cluster)]));
    }
    let trusted = || std::fs::read(path("shop/node-1/authority.pem")).unwrap();
    let before = trusted();
    for command in ["trust", "revoke"] {
        let output = plimsoll(&[
            "certs",
            command,
            &path("shop/node-1"),
            "--authority",
            &path("staging/authority"),
        ]);
        assert!(refused(&output, 1).contains("belongs to cluster"));
    }
    assert_eq!(trusted(), before);
}
