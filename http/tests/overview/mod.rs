//! `GET /status/cluster`, from which the status page is drawn.

use plimsoll::prelude::*;
use plimsoll::schedule::FAILURES;
use plimsoll::time::Hlc;
use plimsoll_http::Access;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Duration, Service, sleep, timeout};

#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = id)]
struct Order {
    id: u64,
    #[row(index)]
    city: String,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct User {
    id: u64,
    #[row(unique)]
    email: String,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct UserWithoutIndex {
    id: u64,
    email: String,
}

#[thunk(name = "<b>remind</b>")]
fn remind(_tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Err(Abort::Refused("secret".into()))
}

#[thunk]
fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    for id in [1, 2] {
        let email = "secret".into();
        UserWithoutIndex { id, email }.save(tx)?;
        tx.schedule(Hlc::from_unix_millis(4_102_444_800_000), &remind())?;
    }
    tx.schedule(tx.now().hlc, &remind()).map(drop)
}

/// The test of the page in a browser reads the same file.
#[tokio::test(flavor = "multi_thread")]
async fn it_has_every_member_table_and_job_but_none_of_their_data() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || {
        crate::shape::builder()
            .replicas(3)
            .folder(folder.path())
            .thunks::<(Fill, Remind)>()
    };
    let database = builder().table(UserWithoutIndex::TABLE).open().await.unwrap();
    database.submit(&fill()).await.unwrap();
    while database.scan(FAILURES.all(), 1).await.unwrap().is_empty() {
        sleep(Duration::from_millis(10)).await;
    }
    database.shutdown().await;
    let database = builder().table(Order::TABLE).table(User::TABLE).open().await.unwrap();
    database.table_ready("users").await.unwrap_err();
    database.stop_replica(3).await.unwrap();

    let service = Service::of(database, Access::Closed).await;
    let expected: Value = serde_json::from_str(include_str!("../monitoring/contents.json")).unwrap();
    let mut found = Value::Null;
    let settled = timeout(Duration::from_secs(60), async {
        while (&found["tables"], &found["schedule"]) != (&expected["tables"], &expected["schedule"])
            || [0, 1].iter().any(|node| found["nodes"][node]["healthy"] != true)
        {
            sleep(Duration::from_millis(50)).await;
            found = service.get("/status/cluster").await.json();
        }
    });
    assert!(settled.await.is_ok(), "{found:#}");
    assert_eq!(found["nodes"][2]["state"], json!("no answer"));
    assert!(!found.to_string().contains("secret"), "{found:#}");
}

#[thunk]
fn crash(_tx: &mut Evaluation<'_>, text: String) -> Result<(), Abort> {
    panic!("{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_leads_from_a_panic_to_its_id_and_has_neither_its_text_nor_the_whole_id() {
    let database = crate::shape::builder().thunk::<Crash>().open().await.unwrap();
    let id = Plimsoll::new_id();
    let call = crash("<script>secret</script>".to_owned());
    database.submit_as(id, &call).await.unwrap_err();

    let service = Service::of(database, Access::Closed).await;
    let (found, begins) = loop {
        let found = service.get("/status/cluster").await.json();
        let mut functions = found["functions"].as_array().unwrap().iter();
        if let Some(begins) = functions.find_map(|function| function["last_panic"].as_str()) {
            break (found.to_string(), begins.to_owned());
        }
        sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(begins, id.to_string()[..18]);
    assert!(!found.contains("secret") && !found.contains(&id.to_string()), "{found}");
}
