//! Query functions and cursors. Every kind of reader finds what a list of the rows has.

use plimsoll::Stage;
use plimsoll::prelude::*;
use plimsoll::role::{Client, Scope};
use plimsoll::runtime::QueryError;
use plimsoll::table::{Cursor, Page};
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};

use super::{STRICT, builder};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "guests", key = id)]
pub(super) struct Guest {
    id: u32,
    #[row(index)]
    room: u32,
    #[row(expires)]
    pub(super) leaves: Hlc,
}

pub(super) fn guest(id: u32, room: u32) -> Guest {
    Guest {
        id,
        room,
        leaves: Hlc::MAX,
    }
}

#[thunk(name = "check-in")]
pub(super) fn check_in(tx: &mut Evaluation<'_>, guests: &[Guest]) -> Result<(), Abort> {
    guests.iter().try_for_each(|guest| guest.save(tx))
}

#[query(name = "guests-in")]
pub(super) fn guests_in(db: &mut Evaluation<'_>, room: u32) -> Result<Vec<u32>, Abort> {
    let found = Guest::TABLE.scan_by(db, &Guest::BY_ROOM.prefix((room,)), usize::MAX, Direction::Forward)?;
    Ok(found.into_iter().map(|(id, _)| id).collect())
}

#[query(name = "room-of")]
pub(super) fn room_of(db: &mut Evaluation<'_>, id: u32) -> Result<u32, Abort> {
    Ok(Guest::load(db, id)?.ok_or(Abort::Refused("no such guest".into()))?.room)
}

#[query]
fn misbehave(db: &mut Evaluation<'_>, panics: bool) -> Result<(), Abort> {
    assert!(!panics, "on purpose");
    let _ignored = guest(1, 1).save(db);
    Ok(())
}

/// Whether by the index, whether backward, and the size of a page.
type Shape = (bool, bool, usize);

fn scan_of((by_room, is_backward, limit): Shape) -> Scan {
    let range = if by_room {
        Guest::BY_ROOM.prefix((1,))
    } else {
        Guest::TABLE.range(3..27)
    };
    if is_backward {
        Scan::backward(range, limit)
    } else {
        Scan::forward(range, limit)
    }
}

#[query]
fn list(db: &mut Evaluation<'_>, shape: Shape, after: Option<Cursor>) -> Result<Page<u32, Guest>, Abort> {
    Guest::TABLE.page(db, scan_of(shape), after.as_ref())
}

pub(super) fn registry() -> Registry {
    let mut registry = Registry::with_builtins();
    registry.table(Guest::TABLE).unwrap().register::<CheckIn>().unwrap();
    registry.query::<GuestsIn>().unwrap().query::<RoomOf>().unwrap();
    registry
}

pub(super) async fn open() -> Plimsoll {
    builder()
        .registry(registry())
        .query::<List>()
        .query::<Misbehave>()
        .open()
        .await
        .unwrap()
}

super::also_with_groups!(
    every_reader_pages_through_the_same_rows,
    a_query_sees_each_commit_and_changes_nothing
);

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_pages_through_the_same_rows() {
    let db = open().await;
    let expired = |id| {
        if id % 5 == 0 {
            Hlc::from_unix_millis(1_750_000_000_000)
        } else {
            Hlc::MAX
        }
    };
    let all = Vec::from_iter((0..30).map(|id| Guest {
        leaves: expired(id),
        ..guest(id, id % 2)
    }));
    db.submit(&check_in(all.clone())).await.unwrap();
    for shape @ (by_room, is_backward, limit) in (0..12).map(|n| (n % 2 == 0, n % 4 < 2, [3, 7, 40][n / 4])) {
        let is_in = |guest: &&Guest| {
            guest.leaves == Hlc::MAX
                && if by_room {
                    guest.room == 1
                } else {
                    (3..27).contains(&guest.id)
                }
        };
        let mut expected = Vec::from_iter(all.iter().filter(is_in).map(|guest| (guest.id, guest.clone())));
        if is_backward {
            expected.reverse();
        }
        let mut after = None::<Cursor>;
        for rows in expected.chunks(limit) {
            let (page, from) = (&db.query(&list(shape, after.clone())).await.unwrap(), after.as_ref());
            assert_eq!(page.rows, rows, "{shape:?}");
            assert_eq!(
                db.page(STRICT, Guest::TABLE, scan_of(shape), from).await.unwrap(),
                *page
            );
            assert_eq!(
                db.snapshot(STRICT)
                    .await
                    .unwrap()
                    .page(Guest::TABLE, scan_of(shape), from)
                    .await
                    .unwrap(),
                *page
            );
            let stages = |stage: Stage| async move {
                assert_eq!(stage.page(Guest::TABLE, scan_of(shape), from).await?, *page);
                Ok(check_in([]))
            };
            db.staged(stages).await.unwrap();
            if let Some(end) = &page.next {
                assert_eq!(
                    db.page(STRICT, Guest::TABLE, end.ending(scan_of(shape)), from)
                        .await
                        .unwrap()
                        .rows,
                    rows
                );
            }
            after = page.next.as_ref().map(|next| next.to_string().parse().unwrap());
        }
        assert_eq!(after, None, "{shape:?}");
    }
    let cursor = db.query(&list((false, false, 1), None)).await.unwrap().next;
    for (shape, why) in [
        ((true, false, 1), "another table or index"),
        ((false, true, 1), "other direction"),
    ] {
        let error = db.query(&list(shape, cursor.clone())).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    let later = db.page(
        STRICT,
        Guest::TABLE,
        Scan::forward(Guest::TABLE.range(11..), 1),
        cursor.as_ref(),
    );
    assert_eq!(later.await.unwrap().rows[0].0, 11);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_sees_each_commit_and_changes_nothing() {
    let db = open().await;
    for panics in [false, true] {
        assert!(matches!(
            db.query(&misbehave(panics)).await,
            Err(QueryError::Aborted { .. })
        ));
    }
    assert_eq!(super::all(&db, Guest::TABLE).await, []);
    let before = super::now(&db).await;
    for room in 0..50 {
        db.submit(&check_in([guest(1, room)])).await.unwrap();
        assert_eq!(db.query(&guests_in(room)).await.unwrap(), [1]);
    }
    assert!(
        db.query_at(ReadMode::At(before), &guests_in(49))
            .await
            .unwrap()
            .output
            .is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_finds_more_rows_than_a_request_may_name() {
    let db = open().await;
    for first in (0..12_000).step_by(1_000) {
        db.submit(&check_in(Vec::from_iter((first..first + 1_000).map(|id| guest(id, 1)))))
            .await
            .unwrap();
    }
    let rows = db
        .rows_by(STRICT, Guest::TABLE, scan_of((true, false, usize::MAX)))
        .await
        .unwrap();
    assert!(rows.into_iter().map(|(id, _)| id).eq(0..12_000));
    assert!(db.query(&guests_in(1)).await.unwrap().into_iter().eq(0..12_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_stays_within_the_scope_of_its_caller() {
    let cluster = crate::loopback::Cluster::new("query-scope", 3);
    let open = |node| {
        cluster
            .node(node, cluster.credentials(Some(node)))
            .registry(registry())
            .deadline(crate::loopback::PATIENCE)
            .open()
    };
    let nodes = futures_util::future::try_join_all((1..=3).map(open)).await.unwrap();
    nodes[0].submit(&check_in([guest(1, 7), guest(2, 8)])).await.unwrap();
    let ann = Client {
        name: "ann".parse().unwrap(),
        scope: Scope {
            keys: vec![Guest::TABLE.key(1)],
            thunks: vec!["room-of".into()],
        },
    };
    let remote = Plimsoll::remote(cluster.credentials_of(&plimsoll::net::Caller::Reader(ann.clone())))
        .node(2, cluster.address(2));
    let _unlimited = nodes[0].live(&room_of(2)).await.unwrap();
    for (room, db) in [
        (9, nodes[0].limited_to(ann)),
        (10, remote.deadline(crate::loopback::PATIENCE).open().await.unwrap()),
    ] {
        let mut own = db.live(&room_of(1)).await.unwrap();
        own.next().await.unwrap();
        nodes[2].submit(&check_in([guest(1, room)])).await.unwrap();
        assert_eq!(own.next().await.unwrap().output, room);
        for refused in [
            db.query(&room_of(2)).await.err(),
            db.query(&room_of(3)).await.err(),
            db.query(&guests_in(room)).await.err(),
            db.live(&room_of(2)).await.err(),
        ] {
            assert!(matches!(refused, Some(QueryError::NotRun(_))), "{refused:?}");
        }
    }
    assert!(matches!(
        nodes[0].query(&misbehave(false)).await,
        Err(QueryError::NotRegistered(_))
    ));
}

/// Has the id of a query, and writes what 0.5.0 sends as the basis of a query's result.
#[thunk(name = "lookalike", version = 0)]
fn lookalike(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.put(&Key::default(), Value::new([9, 0]))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_of_version_0_that_writes_the_empty_key_is_no_query() {
    let registry = || {
        let mut registry = Registry::with_builtins();
        registry.register::<Lookalike>().unwrap();
        registry
    };
    let cluster = crate::loopback::Cluster::new("query-lookalike", 3);
    let open = |node| {
        let builder = cluster.node(node, cluster.credentials(Some(node))).registry(registry());
        builder.deadline(crate::loopback::PATIENCE).open()
    };
    let nodes = futures_util::future::try_join_all((1..=3).map(open)).await.unwrap();
    let remote = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
    let remote = remote.registry(registry()).deadline(crate::loopback::PATIENCE);
    for db in [&nodes[0], &remote.open().await.unwrap()] {
        let run = db.dry_run(&lookalike()).await.unwrap();
        assert_eq!(run.writes, [(Key::default(), Some(Value::new([9, 0])))].into());
        let answer = db.query_encoded(STRICT, "lookalike", Value::default()).await;
        assert!(matches!(answer, Err(QueryError::NotRegistered(_))), "{answer:?}");
    }
}
