//! Every future of a handle can be spawned, also from a web server's handler: it owns what it
//! needs, and may change its thread.

use std::pin::pin;

use futures_util::StreamExt;
use plimsoll::Staging;
use plimsoll::prelude::*;
use plimsoll::thunk::Increment;

const AGES: Table<String, u8> = Table::new("ages");

/// What a server asks of a handler.
async fn handled<O: Send + 'static>(handler: impl Future<Output = O> + Send + 'static) -> O {
    tokio::spawn(handler).await.expect("it does not panic")
}

fn visit(page: &str) -> Increment {
    let key = format!("visits/{page}").into();
    Increment { key, amount: 1 }
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_submit_read_watch_and_stage_with_what_they_have_captured() {
    let database = Plimsoll::builder().in_memory().open().await.unwrap();
    let (handle, page) = (database.clone(), "home".to_owned());
    let visits = handled(async move {
        handle.submit(&visit(&page)).await.unwrap();
        // A stage that uses something captured: a closure that gives a future which owns it.
        let stages = move |stage: plimsoll::Stage| {
            let page = page.clone();
            async move {
                let key = format!("visits/{page}");
                match stage.get(key).await {
                    Some(_) => Ok(visit(&page)),
                    None => Err(Abort::Refused("nobody was here".into())),
                }
            }
        };
        let id = handle.next_id();
        handle
            .staged_as(id, Staging::default(), stages)
            .await
            .unwrap()
            .committed
            .output
    });
    assert_eq!(visits.await, 2);

    let handle = database.clone();
    let all = handled(async move {
        handle.submit(&AGES.putting("ann", &31).unwrap()).await.unwrap();
        handle.submit(&AGES.putting("bob", &27).unwrap()).await.unwrap();
        let first = handle.row(ReadMode::Strict, AGES, "ann").await.unwrap();
        let (entries, watch) = handle.follow(AGES.all()).await.unwrap();
        let listed = entries.into_stream().count().await;
        handle.submit(&AGES.deleting("bob")).await.unwrap();
        let mut changes = pin!(watch.into_stream());
        let gone = changes.next().await.unwrap().unwrap().changes[0].row(AGES).unwrap();
        let snapshot = handle.snapshot(ReadMode::Strict).await.unwrap();
        let rows = snapshot.rows(AGES, Scan::forward(AGES.all(), 9)).into_stream();
        let rows: Vec<_> = rows.map(Result::unwrap).collect().await;
        let tried = handle.dry_run(&visit("home")).await.unwrap();
        (first, listed, gone, rows, tried.outcome)
    });
    let rows = vec![("ann".to_owned(), 31)];
    assert_eq!(all.await, (Some(31), 2, ("bob".to_owned(), None), rows, Ok(3)));
    database.shutdown().await;
}
