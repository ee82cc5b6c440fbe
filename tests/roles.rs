//! Roles: tries every cell of the table in `docs/operate/security.md` on a loopback cluster.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use crate::loopback;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use loopback::{Cluster, PATIENCE};
use plimsoll::Plimsoll;
use plimsoll::Stage;
use plimsoll::id::NodeId;
use plimsoll::key::{KeyRange, Value};
use plimsoll::net::{Authority, Caller, Certificate, Credentials, CredentialsFiles, Issued, REVOKED};
use plimsoll::prelude::thunk;
use plimsoll::role::{Client, Role, Scope};
use plimsoll::runtime::{ChangeMembersError, SubmitError};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Abort;
use plimsoll::{Change, Refusal};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::{Delete, Evaluation, Put, Reserve, Restoring, Thunk};
use plimsoll_engine::engine::restores::IMPORTING;
use tokio::time::{sleep, timeout};

const PAGE: &str = include_str!("../docs/operate/security.md");

/// How long a call may take that nobody answers.
const IN_VAIN: Duration = Duration::from_secs(3);

/// Gives what a key holds, and leaves it to be found that it reads it.
#[thunk]
fn peek(tx: &mut Evaluation<'_>, key: &str) -> Result<Option<Value>, Abort> {
    tx.get(&key.into())
}

fn put(key: &str) -> Put {
    Put {
        entries: vec![(key.into(), Value::from("1"))],
    }
}

/// The cells of the table, by what is asked and who asks.
fn cells() -> Vec<(String, String, bool)> {
    let lines = PAGE.lines().skip_while(|line| !line.starts_with("| request |"));
    let mut rows = lines.take_while(|line| line.starts_with('|')).map(|line| {
        let cells = line.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().to_owned()).collect::<Vec<_>>()
    });
    let head = rows.next().expect("the page has the table");
    let mut cells = Vec::new();
    for row in rows.skip(1) {
        for (who, cell) in head.iter().zip(&row).skip(1) {
            let may = match cell.as_str() {
                "yes" => true,
                "no" => false,
                other => panic!("a cell says yes or no, not {other}"),
            };
            cells.push((row[0].clone(), who.clone(), may));
        }
    }
    cells
}

/// Whether the caller was let do this. What nobody has answered was not.
async fn does(what: &str, database: &Plimsoll) -> bool {
    match what {
        "read" => database.get("seen").await.is_ok(),
        "watch" => database.watch(KeyRange::from("seen".into())).begin().await.is_ok(),
        "dry run" => database.dry_run(&put("dry")).await.is_ok(),
        "look up an outcome" => database.status(Plimsoll::new_id()).await.is_ok(),
        "get node status" => !database.replicas().await.is_empty(),
        "submit" => database.submit(&put("written")).await.is_ok(),
        "resolve" => database.resolve(Plimsoll::new_id()).await.is_ok(),
        "see captures" => database.explain_panics().await.is_ok(),
        "change the members" => match database.change_members(1, Change::Leave(NodeId::new(9))).await {
            // It was heard, and the node is none.
            Err(ChangeMembersError::Refused(Refusal::Change(_))) => true,
            Err(_) => false,
            Ok(epoch) => panic!("n9 has left in {epoch}, and was never there"),
        },
        "skip a transaction" => {
            let nothing = Timestamp::last_at(Hlc::from_bits(1));
            let skipping = database.change_members(1, Change::Skip(nothing));
            match timeout(Duration::from_secs(1), skipping).await {
                Ok(Err(ChangeMembersError::Refused(Refusal::Change(_)))) => true,
                Ok(Err(_)) => false,
                Ok(Ok(epoch)) => panic!("nothing was skipped in {epoch}"),
                // It was heard, and is seen to.
                Err(_) => true,
            }
        }
        other => panic!("the table has a row that this test does not know: {other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_cell_of_the_table_is_so() {
    let cluster = Cluster::new("roles", 4);
    let mut nodes = Vec::new();
    for node in 1..=4 {
        nodes.push(cluster.open(node).await);
    }
    // The fourth takes the place of the third, which is an ex-member from then on.
    let admin = cluster.client(&[1]).await;
    admin.submit(&put("seen")).await.unwrap();
    let change = Change::Replace {
        leaves: NodeId::new(3),
        joins: NodeId::new(4),
    };
    timeout(PATIENCE, admin.change_members(1, change))
        .await
        .unwrap()
        .unwrap();
    let name = || "ann".parse().unwrap();
    let elsewhere = Authority::new(cluster.id(), None).unwrap();
    let callers = BTreeMap::from([
        ("stranger", cluster.credentials_by(&elsewhere, &Caller::Admin(name()))),
        ("reader", cluster.credentials_of(&Caller::Reader(name()))),
        ("writer", cluster.credentials_of(&Caller::Writer(name()))),
        ("admin", cluster.credentials_of(&Caller::Admin(name()))),
        ("ex-member", cluster.credentials(Some(3))),
        ("member", cluster.credentials(Some(2))),
    ]);
    let mut handles = BTreeMap::new();
    for (who, credentials) in callers {
        let handle = Plimsoll::remote(credentials).node(1, cluster.address(1));
        handles.insert(who, handle.deadline(IN_VAIN).connect_lazily().open().await.unwrap());
    }
    let cells = cells();
    assert_eq!(
        cells.len(),
        10 * handles.len(),
        "a row for each kind of request, a column for each caller"
    );
    for (what, who, may) in cells {
        assert_eq!(does(&what, &handles[who.as_str()]).await, may, "{who}: {what}");
    }
    for database in nodes.into_iter().chain(handles.into_values()).chain([admin]) {
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_names_the_role_that_is_held_and_the_one_that_is_needed() {
    let cluster = Cluster::new("refused", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let reader = cluster.credentials_of(&Caller::Reader("ann".parse().unwrap()));
    let reader = Plimsoll::remote(reader)
        .node(1, cluster.address(1))
        .node(2, cluster.address(2));
    let reader = reader.deadline(PATIENCE).open().await.expect("it may read");
    let error = timeout(IN_VAIN, reader.submit(&put("x")))
        .await
        .expect("it is told at once");
    let error = error.unwrap_err();
    let expected = Refusal::NotAllowed {
        name: "ann".to_owned(),
        held: Role::Reader,
        needed: Role::Writer,
    };
    assert_eq!(error, SubmitError::Refused(expected));
    assert!(!error.may_have_happened() && !error.is_worth_retrying());
    let told = error.to_string();
    assert!(
        told.contains("ann has the role reader, but this request needs writer; create credentials with"),
        "{told}"
    );
    let error = reader
        .change_members(1, Change::Leave(NodeId::new(2)))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("create credentials with `plimsoll certs client NAME --role admin`"),
        "{error}"
    );
    for database in nodes.into_iter().chain([reader]) {
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_for_certain_keys_and_thunks_touches_no_others() {
    let cluster = Cluster::new("scope", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let scope = Scope {
        keys: vec!["orders/".into()],
        thunks: vec![Put::NAME.to_owned(), Peek::NAME.to_owned()],
    };
    let name = "ann".parse().unwrap();
    let ann = cluster.credentials_of(&Caller::Writer(Client { name, scope }));
    let ann = Plimsoll::remote(ann).node(1, cluster.address(1)).deadline(PATIENCE);
    let ann = ann.open().await.expect("it may read");
    ann.submit(&put("orders/1")).await.expect("it is one of its keys");
    assert_eq!(ann.get("orders/1").await.unwrap(), Some(Value::from("1")));
    let orders = KeyRange::prefix("orders/".into());
    assert_eq!(ann.scan(orders.clone(), 9).await.unwrap().len(), 1);
    ann.watch(orders).begin().await.expect("it may watch them");
    let staged = ann.staged(async |stage: Stage| {
        stage.get("orders/1").await;
        Ok(put("orders/2"))
    });
    staged.await.expect("what it reads and writes is its own");

    let beyond = "ann may not access key \"other\": its certificate or token is limited to other keys or thunks";
    let told = [
        ann.submit(&put("other")).await.unwrap_err().to_string(),
        ann.dry_run(&put("other")).await.unwrap_err().to_string(),
        ann.get("other").await.unwrap_err().to_string(),
    ];
    assert!(told.iter().all(|told| told.contains(beyond)), "{told:?}");
    let all = KeyRange::from("".into());
    let told = ann.scan(all.clone(), 9).await.unwrap_err().to_string();
    assert!(told.contains("may not access all keys of a range"), "{told}");
    let mut watch = ann.watch(all.clone());
    assert!(
        watch
            .next()
            .await
            .unwrap_err()
            .to_string()
            .contains("may not access all keys of a range")
    );
    let reserve = Reserve {
        holder: Plimsoll::new_id(),
        keys: Vec::new(),
        ranges: vec![all],
        lasts_ms: 5_000,
    };
    let told = ann.submit(&reserve).await.unwrap_err().to_string();
    assert!(told.contains("may not access all keys of a range"), "{told}");
    // Which keys it needs is known only once it was run: that tells nothing of keys beyond the
    // scope.
    for database in nodes.iter().chain([&ann]) {
        database.register::<Peek>().await.unwrap();
    }
    ann.submit(&peek("orders/1")).await.expect("it is one of its keys");
    for told in [
        ann.submit(&peek("other")).await.unwrap_err().to_string(),
        ann.dry_run(&peek("other")).await.unwrap_err().to_string(),
    ] {
        assert!(told.contains(beyond), "{told}");
    }
    let delete = Delete {
        keys: vec!["orders/1".into()],
    };
    let told = ann.submit(&delete).await.unwrap_err().to_string();
    assert!(told.contains("may not access thunk plimsoll.delete"), "{told}");
    let staged = ann.staged(async |_: Stage| {
        Ok(Delete {
            keys: vec!["orders/1".into()],
        })
    });
    let told = staged.await.unwrap_err().to_string();
    assert!(told.contains("may not access thunk plimsoll.delete"), "{told}");
    for database in nodes.into_iter().chain([ann]) {
        database.shutdown().await;
    }
}

/// Credentials as `plimsoll certs` keeps them in a folder, with a list of revoked ones.
fn kept(folder: &Path, certificate: &str, key: &str, trusted: &str, revoked: &str) -> Credentials {
    fs::create_dir_all(folder).unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        fs::write(&path, text).unwrap();
        #[cfg(unix)]
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        path
    };
    file(REVOKED, revoked);
    let files = CredentialsFiles {
        certificate: file("certificate.pem", certificate),
        key: file("key.pem", key),
        authority: file("authority.pem", trusted),
    };
    Credentials::read(&files).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authority_is_changed_a_client_revoked_and_nodes_renewed_and_an_honest_client_writes_on() {
    let cluster = Cluster::new("tended", 3);
    let (old, new) = (cluster.authority(), Authority::new(cluster.id(), None).unwrap());
    let both = format!("{}{}", new.certificate(), old.certificate());
    let folder = cluster.folder.join("credentials");
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let issued = old.node(NodeId::new(number), None).unwrap();
        let credentials = kept(&folder, &issued.certificate, &issued.key, old.certificate(), "");
        nodes.push((number, issued, cluster.open_as(number, credentials).await));
    }
    let client = async |issued: &Issued| {
        let credentials = Credentials::from_pem(&issued.certificate, &issued.key, &both).unwrap();
        let mut handle = Plimsoll::remote(credentials).deadline(PATIENCE);
        for number in 1..=3 {
            handle = handle.node(number, cluster.address(number));
        }
        handle.open().await.unwrap()
    };
    let issued = ["ann", "bob"].map(|name| old.issue(&Caller::Writer(name.parse().unwrap()), None).unwrap());
    let [honest, lost] = &issued;
    let (ann, bob) = (client(honest).await, client(lost).await);
    bob.submit(&put("bob")).await.unwrap();
    let is_over = AtomicBool::new(false);
    let writing = async {
        let mut written = 0_u32;
        while !is_over.load(Ordering::Relaxed) {
            ann.submit(&put("ann")).await.expect("an honest call is never refused");
            written += 1;
        }
        written
    };
    let tending = async {
        let revoked = Certificate::from_pem(&lost.certificate).unwrap().serial.to_string();
        // Both are trusted; then all have certificates of the new one, and bob is revoked; then the
        // old one is trusted no more.
        for (is_renewed, trusted, revoked) in [
            (false, both.as_str(), ""),
            (true, both.as_str(), revoked.as_str()),
            (true, new.certificate(), revoked.as_str()),
        ] {
            for (_, issued, node) in &nodes {
                let certificate = match is_renewed {
                    true => new.renew(&issued.certificate, None).unwrap(),
                    false => issued.certificate.clone(),
                };
                node.renew(&kept(&folder, &certificate, &issued.key, trusted, revoked))
                    .unwrap();
                sleep(Duration::from_millis(300)).await;
            }
            if is_renewed {
                let certificate = new.renew(&honest.certificate, None).unwrap();
                ann.renew(&Credentials::from_pem(&certificate, &honest.key, trusted).unwrap())
                    .unwrap();
            }
        }
        sleep(Duration::from_secs(1)).await;
        is_over.store(true, Ordering::Relaxed);
    };
    let (written, ()) = tokio::join!(writing, tending);
    assert!(written > 20, "{written} written");
    let error = timeout(IN_VAIN, bob.submit(&put("bob")))
        .await
        .expect("it is told at once");
    let told = error.unwrap_err().to_string();
    assert!(told.contains("cannot connect to"), "{told}");
    for database in nodes.into_iter().map(|(_, _, node)| node).chain([ann, bob]) {
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_marks_a_database_as_being_restored_only_where_it_may_restore() {
    for groups in [1, 2] {
        let cluster = Cluster::begun(&format!("marks-{groups}"), 1, 1, Plimsoll::cluster().groups(groups));
        let node = cluster.open(1).await;
        let writer = Plimsoll::remote(cluster.credentials_of(&Caller::Writer("ann".parse().unwrap())));
        let writer = writer
            .node(1, cluster.address(1))
            .deadline(PATIENCE)
            .open()
            .await
            .unwrap();
        let mark = |value: Option<&str>| Administer::Load(vec![(Restoring::UNFINISHED.into(), value.map(Value::from))]);
        // A restore into the empty database, which is interrupted and run again.
        for _ in 0..2 {
            writer.submit(&mark(Some("1.0 2.0"))).await.unwrap();
            writer.submit(&put("restored")).await.unwrap();
        }
        for before in [None, Some(IMPORTING)] {
            writer.submit(&mark(before)).await.unwrap();
            for refused in [
                writer.submit(&mark(Some("1.0 2.0"))).await.unwrap_err(),
                writer.submit(&mark(Some(&"fenced ".repeat(5_000)))).await.unwrap_err(),
                writer.submit(&Restoring { since_ms: 1 }).await.unwrap_err(),
            ] {
                assert!(
                    matches!(refused, SubmitError::Refused(Refusal::NotAllowed { .. })),
                    "{refused}"
                );
            }
            assert_eq!(
                writer.get(Restoring::UNFINISHED).await.unwrap(),
                before.map(Value::from)
            );
        }
        cluster.client(&[1]).await.submit(&mark(Some("1.0 2.0"))).await.unwrap();
        node.shutdown().await;
    }
}
