//! Lists that grow: indexes over lists, counts and keys without rows, bounds on first components,
//! and deletion in batches.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use plimsoll::Stage;
use plimsoll::limits::VALUE_BYTES_MAX;
use plimsoll::prelude::*;
use plimsoll::schedule::{FAILURES, JOBS};
use plimsoll::table::{Definition, IndexedTable};
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_core::table::deletion::DeleteLater;
use serde::{Deserialize, Serialize};

use super::{STRICT, all, builder, until};
use crate::loopback::{Cluster, PATIENCE};
use crate::stepped::Stepped;

#[derive(Debug, Serialize, Deserialize, Row)]
#[row(table = "articles", key = id)]
struct Article {
    id: u64,
    #[row(index(each))]
    tags: Vec<String>,
    #[row(unique(each))]
    aliases: BTreeSet<u64>,
    body: String,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "favorites", key = (user, article))]
struct Favorite {
    user: u64,
    #[row(index)]
    article: u64,
}

/// `tags` are separated by spaces.
#[thunk]
fn publish(tx: &mut Evaluation<'_>, first: u64, count: u64, tags: &str, bytes: usize) -> Result<(), Abort> {
    (first..first + count).try_for_each(|id| {
        let (tags, aliases) = (
            tags.split_whitespace().map(str::to_owned).collect(),
            [id % 100_000].into(),
        );
        let body = "x".repeat(bytes);
        Article {
            id,
            tags,
            aliases,
            body,
        }
        .save(tx)
    })
}

#[thunk]
fn favor(tx: &mut Evaluation<'_>, first: u64, count: u64, article: u64) -> Result<(), Abort> {
    (first..first + count).try_for_each(|user| Favorite { user, article }.save(tx))
}

#[thunk]
fn withdraw(tx: &mut Evaluation<'_>, id: u64, is_refused: bool) -> Result<(), Abort> {
    Article::TABLE.delete(tx, id)?;
    Favorite::TABLE.delete_later(tx, Favorite::BY_ARTICLE.prefix((id,)))?;
    if is_refused {
        Err(Abort::Refused("no".into()))
    } else {
        Ok(())
    }
}

#[thunk]
fn purge(tx: &mut Evaluation<'_>, range: KeyRange) -> Result<(), Abort> {
    Article::TABLE.delete_later(tx, range)
}

/// How many articles have the tag, and the last three.
fn summary(db: &mut Evaluation<'_>, tag: &str) -> Result<(usize, Vec<u64>), Abort> {
    let range = Article::BY_TAGS.prefix((tag,));
    let last = Article::TABLE.keys_by(db, &range, 3, Direction::Backward)?;
    Ok((Article::TABLE.count(db, &range, 20_000)?, last))
}

#[query]
fn listed(db: &mut Evaluation<'_>, tag: &str) -> Result<(usize, Vec<u64>), Abort> {
    summary(db, tag)
}

#[thunk]
fn tally(tx: &mut Evaluation<'_>, tag: &str) -> Result<(usize, Vec<u64>), Abort> {
    summary(tx, tag)
}

async fn open() -> Plimsoll {
    let builder = builder().evaluate_once().table(Article::TABLE).table(Favorite::TABLE);
    let builder = builder.thunks::<(Publish, Favor, Withdraw, Purge, Tally)>();
    builder.query::<Listed>().open().await.unwrap()
}

fn tagged(tag: &str, limit: usize) -> Scan {
    Scan::backward(Article::BY_TAGS.prefix((tag,)), limit)
}

/// Waits for all jobs, and returns how many rows and entries the table then has.
async fn left_in(database: &Plimsoll, table: &str) -> (u64, u64) {
    until("no job is left", async || {
        assert_eq!(all(database, FAILURES).await, []);
        all(database, JOBS).await.is_empty()
    })
    .await;
    let check = database.check_indexes(table).await.unwrap();
    assert_eq!(check.faults, 0);
    (check.rows, check.entries)
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, part: &str) {
    let text = result.err().expect("an error").to_string();
    assert!(text.contains(part), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_follow_the_elements_of_a_list() {
    let database = open().await;
    let mut live = database.live(&listed("b")).await.unwrap();
    assert_eq!(live.next().await.unwrap().output, (0, vec![]));
    database.submit(&publish(1, 3, "a b a", 0)).await.unwrap();
    assert_eq!(live.next().await.unwrap().output, (3, vec![3, 2, 1]));
    database.submit(&publish(2, 1, "c b", 0)).await.unwrap();
    database.submit(&publish(3, 1, "", 0)).await.unwrap();
    let expected = [("a", 1), ("b", 1), ("b", 2), ("c", 2)].map(|(tag, id)| ((tag.to_owned(), id), ()));
    assert_eq!(all(&database, Article::BY_TAGS).await, expected);
    assert_fails(
        database.submit(&publish(100_001, 1, "", 0)).await,
        "articles.by-aliases",
    );
    // Row 2 lies in this range twice.
    database
        .submit(&purge(Article::BY_TAGS.between(("b",)..)))
        .await
        .unwrap();
    assert_eq!(left_in(&database, "articles").await, (1, 1));
    database.shutdown().await;
}

/// The articles have more bytes than a thunk may touch.
async fn count_and_list(articles: u64, bytes: usize) {
    let (database, at_once) = (open().await, 1_000_000 / bytes);
    for first in (0..articles).step_by(at_once) {
        database
            .submit(&publish(first, at_once as u64, "rust", bytes))
            .await
            .unwrap();
    }
    database.submit(&publish(articles, 1, "rusty", 0)).await.unwrap();
    let (count, ids) = (articles as usize, Vec::from_iter((0..articles).rev()));
    let expected = (count, ids[..3].to_vec());
    assert_eq!(database.query(&listed("rust")).await.unwrap(), expected);
    assert_eq!(database.submit(&tally("rust")).await.unwrap().output, expected);
    for limit in [0, 1, count - 1, count, usize::MAX] {
        let handle = database.clone();
        let counted = tokio::spawn(async move { handle.count(STRICT, Article::TABLE, tagged("rust", limit)).await });
        assert_eq!(counted.await.unwrap().unwrap(), count.min(limit));
    }
    let stages = async |stage: Stage| {
        assert_eq!(stage.count(Article::TABLE, tagged("rust", 7)).await?, 7);
        assert_eq!(stage.keys_by(Article::TABLE, tagged("rust", usize::MAX)).await?, ids);
        Ok(purge(Article::BY_TAGS.prefix(("rust",))))
    };
    database.staged(stages).await.unwrap();
    assert_eq!(left_in(&database, "articles").await, (1, 2));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_beyond_the_cost_limit_are_counted_listed_and_deleted() {
    count_and_list(18, 1_000_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_rows_are_deleted_by_a_range_of_their_table() {
    let database = open().await;
    for id in 0..20 {
        database.submit(&publish(id, 1, "a", 1_000_000)).await.unwrap();
    }
    database.submit(&purge(Article::TABLE.range(1..19))).await.unwrap();
    assert_eq!(left_in(&database, "articles").await, (2, 4));
    database.shutdown().await;
}

async fn withdraw_with(favorites: u64) {
    let database = open().await;
    database.submit(&publish(1, 3, "", 0)).await.unwrap();
    for first in (0..favorites).step_by(200) {
        database.submit(&favor(first, 200, 2)).await.unwrap();
    }
    for neighbour in [1, 3] {
        database.submit(&favor(0, 2, neighbour)).await.unwrap();
    }
    database.submit(&withdraw(1, true)).await.unwrap_err();
    database.submit(&withdraw(2, false)).await.unwrap();
    assert_eq!(left_in(&database, "favorites").await, (4, 4));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_article_is_deleted_with_several_batches_of_favorites() {
    withdraw_with(1_400).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "55 MB, with and without groups"]
async fn a_tag_has_11_000_articles_and_an_article_5_000_favorites() {
    for groups in [1, 3] {
        super::GROUPS.set(groups);
        count_and_list(11_000, 5_000).await;
        withdraw_with(5_000).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_client_counts_and_deletes_in_a_cluster() {
    // With groups, each node holds only one of them.
    let groups = super::GROUPS.get();
    let shape = Plimsoll::cluster().groups(groups).replicas(3 / groups);
    let (cluster, mut registry) = (
        Cluster::begun(&format!("lists-{groups}"), 3, 3, shape),
        Registry::with_builtins(),
    );
    registry.table(Article::TABLE).unwrap();
    registry.register::<Publish>().unwrap().register::<Purge>().unwrap();
    let node = |node| {
        cluster
            .node(node, cluster.credentials(Some(node)))
            .registry(registry.clone())
    };
    let nodes = try_join_all((1..=3).map(|id| node(id).deadline(PATIENCE).open()))
        .await
        .unwrap();
    nodes[0].table_ready("articles").await.unwrap();
    let client = Plimsoll::remote(cluster.credentials(None)).node(2, cluster.address(2));
    let client = client.registry(registry).deadline(PATIENCE).open().await.unwrap();
    client.submit(&publish(0, 300, "a", 0)).await.unwrap();
    client.submit(&publish(300, 1, "b", 0)).await.unwrap();
    assert_eq!(
        client.count(STRICT, Article::TABLE, tagged("a", 999)).await.unwrap(),
        300
    );
    client.submit(&purge(Article::BY_TAGS.prefix(("a",)))).await.unwrap();
    assert_eq!(left_in(&client, "articles").await, (1, 2));
    join_all(nodes.into_iter().chain([client]).map(Plimsoll::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_counts_and_deletes_only_within_its_scope() {
    let database = open().await;
    database.submit(&publish(1, 1, "a", 0)).await.unwrap();
    let limited = |prefix: &str| {
        let mut client: plimsoll::role::Client = "ann".parse().unwrap();
        client.scope.keys = vec![prefix.into(), "~plimsoll.indexes".into()];
        database.limited_to(client)
    };
    let (inside, outside) = (limited("articles"), limited("favorites"));
    assert_eq!(inside.count(STRICT, Article::TABLE, tagged("a", 9)).await.unwrap(), 1);
    assert_fails(
        outside.count(STRICT, Article::TABLE, tagged("a", 9)).await,
        "articles.by-tags",
    );
    assert_fails(outside.submit(&purge(Article::TABLE.all())).await, "articles");
    // Not even whether a range has rows may show through the job's own thunk.
    let call = serde_json::json!({ "table": "articles", "range": Article::TABLE.range(5..), "has_rule": true });
    assert_fails(
        outside.submit(&DeleteLater::deserialize(call).unwrap()).await,
        "articles",
    );
    assert_eq!(left_in(&database, "articles").await, (1, 2));
    inside.submit(&purge(Article::TABLE.all())).await.unwrap();
    assert_eq!(left_in(&database, "articles").await, (0, 0));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_with_the_range_of_an_empty_index_names_rows_by() {
    let database = open().await;
    assert_fails(database.rows(STRICT, Article::TABLE, tagged("a", 1)).await, "rows_by");
    let snapshot = database.snapshot(STRICT).await.unwrap();
    assert_fails(snapshot.rows(Article::TABLE, tagged("a", 1)).next().await, "rows_by");
    let stages = async |stage: Stage| stage.rows(Article::TABLE, tagged("a", 1)).await.map(|_| tally("a"));
    assert_fails(database.staged(stages).await, "rows_by");
    database.shutdown().await;
}

#[test]
fn between_holds_the_keys_whose_first_components_are_within_the_bounds() {
    const PAIRS: Table<(u8, String, u8), ()> = Table::new("pairs");
    fn check<P: Copy + Ord + plimsoll::table::PrefixOf<(u8, String, u8)>>(first: fn(u8, &'static str) -> P) {
        let keys = [0, 1, 255]
            .map(|number| ["", "a", "a\0", "ab"].map(|text| (number, text)))
            .concat();
        let values = keys.iter().map(|(number, text)| first(*number, text));
        let bounds = values.flat_map(|value| [Bound::Included(value), Bound::Excluded(value), Bound::Unbounded]);
        for both in bounds
            .clone()
            .flat_map(|start| bounds.clone().map(move |end| (start, end)))
        {
            let range = PAIRS.between(both);
            assert!(PAIRS.all().covers(&range) && PAIRS.all().contains(range.start()));
            for (number, text) in &keys {
                let found = [0, 255].map(|last| range.contains(&PAIRS.key((*number, text, last))));
                assert_eq!(found, [both.contains(&first(*number, text)); 2], "{range:?}");
            }
        }
    }
    check(|number, _| (number,));
    check(|number, text| (number, text));
    assert_eq!(PAIRS.between((7,)..=(7,)), PAIRS.prefix((7,)));
}

/// Evaluates a closure as an open transaction.
macro_rules! run {
    ($database:expr, $work:expr) => {{
        #[thunk]
        fn step(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
            let work: fn(&mut Evaluation<'_>) -> Result<_, Abort> = $work;
            work(tx).map(drop)
        }
        $database.call(&step())
    }};
}

const BY_OWNER: Table<(u32, u64), ()> = Table::new("by-owner");

/// Rows that are the number of their owner. All such tables share one index.
const fn owned(name: &'static str) -> IndexedTable<u64, u32> {
    Table::new(name)
        .indexed(|id, owner: &u32, entries| entries.add(BY_OWNER, (*owner, id)))
        .declaring(const { &[BY_OWNER.index(1)] })
}

const PETS: IndexedTable<u64, u32> = owned("pets");
const PLAIN_PETS: Table<u64, u32> = Table::new("pets");

/// Owners 0 and 1 have 400 pets each, so a build takes more than one batch.
fn pets() -> Stepped {
    let mut database = Stepped::at(5);
    database.deploy(&PETS.into()).unwrap();
    run!(database, |tx| (0..800).try_for_each(|id| PETS.put(
        tx,
        id,
        &(id as u32 % 2)
    )))
    .unwrap();
    database
}

fn stored<const N: usize>(database: &Stepped, ranges: [KeyRange; N]) -> [usize; N] {
    ranges.map(|range| database.rows.keys().filter(|key| range.contains(key)).count())
}

fn finish_deletions(database: &mut Stepped) -> Result<(), String> {
    while database.run_job::<DeleteLater>()? {}
    Ok(())
}

#[test]
fn scan_with_the_range_of_an_index_names_scan_by_from_level_5_on() {
    let scan = |level| {
        run!(Stepped::at(level), |tx| PETS.scan(
            tx,
            &BY_OWNER.all(),
            1,
            Direction::Forward
        ))
    };
    assert_eq!([scan(3), scan(4)], [Ok(()), Ok(())]);
    assert_fails(scan(5), "use `scan_by`");
}

#[test]
fn own_writes_count_unless_they_have_expired() {
    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "leases", key = id)]
    struct Lease {
        id: u64,
        #[row(expires)]
        ends: Hlc,
    }
    let mut database = Stepped::at(5);
    database.deploy(&Lease::TABLE.into()).unwrap();
    run!(database, |tx| {
        for id in 0..9 {
            let ends = tx.now().hlc.plus(Duration::from_secs(id / 5));
            Lease { id, ends }.save(tx)?;
        }
        Lease::TABLE.delete(tx, 6)?;
        for range in [Lease::BY_ENDS.all(), Lease::TABLE.all()] {
            assert_eq!(Lease::TABLE.keys_by(tx, &range, 2, Direction::Forward)?, [5, 7]);
            assert_eq!(Lease::TABLE.count(tx, &range, 9)?, 3);
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn the_entries_of_another_table_in_a_shared_index_are_passed_over() {
    const CARS: IndexedTable<u64, u32> = owned("cars");
    let mut database = pets();
    database.deploy(&CARS.into()).unwrap();
    run!(database, |tx| {
        CARS.put(tx, 999, &0)?;
        assert_eq!(CARS.keys_by(tx, &BY_OWNER.all(), 1, Direction::Forward)?, [999]);
        assert_eq!(PETS.count(tx, &BY_OWNER.all(), 999)?, 800);
        CARS.delete_later(tx, BY_OWNER.all())
    })
    .unwrap();
    finish_deletions(&mut database).unwrap();
    assert_eq!(
        stored(&database, [CARS.all(), PETS.all(), BY_OWNER.all()]),
        [0, 800, 800]
    );
}

#[test]
fn a_deletion_waits_while_a_deploy_has_changed_its_index() {
    const WIDE: Table<(u64, u64), ()> = Table::new("by-owner");
    let swapped = PLAIN_PETS.indexed(|id, owner, entries| entries.add(BY_OWNER, (1 - owner, id)));
    let widened = PLAIN_PETS.indexed(|id, owner, entries| entries.add(WIDE, ((*owner).into(), id)));
    let deploys: [(Definition, _); 3] = [
        (swapped.declaring(const { &[BY_OWNER.index(2)] }).into(), "has changed"),
        (widened.declaring(const { &[WIDE.index(1)] }).into(), "has changed"),
        (PLAIN_PETS.into(), "does not have it"),
    ];
    let mut begun = pets();
    run!(begun, |tx| PETS.delete_later(tx, BY_OWNER.prefix((0,)))).unwrap();
    for (next, error) in deploys {
        let mut database = begun.clone();
        database.deploy(&next).unwrap();
        assert_fails(finish_deletions(&mut database), error);
        database.declare(&PETS.into()).unwrap();
        assert_fails(finish_deletions(&mut database), "has not finished");
        assert_fails(
            run!(database, |tx| PETS.count(tx, &BY_OWNER.all(), 0)),
            "has not finished",
        );
        assert_fails(
            run!(database, |tx| PETS.delete_later(tx, BY_OWNER.all())),
            "has not finished",
        );
        database.deploy(&PETS.into()).unwrap();
        finish_deletions(&mut database).unwrap();
        assert_eq!(
            stored(&database, [PETS.all(), BY_OWNER.all(), BY_OWNER.prefix((1,))]),
            [400; 3]
        );
    }
}

#[test]
fn a_deletion_removes_entries_of_rules_that_its_caller_lacks_and_spares_those_of_other_rows() {
    const BY_CHIP: Table<u64, ()> = Table::new("pets.by-chip");
    const fn chipped<const VERSION: u32>() -> IndexedTable<u64, u32> {
        PLAIN_PETS
            .indexed(|id, _, entries| entries.unique(BY_CHIP, if VERSION == 1 { id } else { 799 - id }, &()))
            .declaring(const { &[BY_CHIP.index(VERSION)] })
    }
    let mut database = pets();
    run!(database, |tx| PLAIN_PETS.delete_later(tx, PETS.range(10..))).unwrap();
    database.deploy(&chipped::<1>().into()).unwrap();
    // The first rows now take the keys that the last ones still list.
    database.declare(&chipped::<2>().into()).unwrap();
    finish_deletions(&mut database).unwrap();
    assert_eq!(
        stored(&database, [PETS.all(), BY_CHIP.all(), BY_CHIP.range(790..)]),
        [10; 3]
    );
}

#[test]
fn a_row_with_as_many_entries_as_a_thunk_can_write_is_deleted() {
    let mut database = Stepped::at(5);
    database.deploy(&Article::TABLE.into()).unwrap();
    let tags = String::from_iter((0..18_000).map(|tag| format!("{tag:05} ")));
    database.call(&publish(0, 200, "a b", 0)).unwrap();
    database.call(&publish(200, 1, &tags, 0)).unwrap();
    database.call(&purge(Article::TABLE.all())).unwrap();
    finish_deletions(&mut database).unwrap();
    assert_eq!(stored(&database, [KeyRange::prefix("articles".into())]), [0]);
}

#[test]
fn a_deletion_stops_at_a_row_that_is_too_large_to_list_its_entries() {
    let mut database = Stepped::at(5);
    database.deploy(&Article::TABLE.into()).unwrap();
    database.call(&publish(0, 3, "a", 0)).unwrap();
    database.call(&publish(1, 1, "a", VALUE_BYTES_MAX - 16)).unwrap();
    database.call(&purge(Article::BY_TAGS.all())).unwrap();
    assert_fails(finish_deletions(&mut database), "delete it in a thunk");
    assert_eq!(stored(&database, [Article::TABLE.all()]), [2]);
    run!(database, |tx| Article::TABLE.delete(tx, 1)).unwrap();
    finish_deletions(&mut database).unwrap();
    assert_eq!(stored(&database, [KeyRange::prefix("articles".into())]), [0]);
}

#[test]
fn a_wrong_deletion_fails_in_the_transaction_that_asks_for_it() {
    let mut database = pets();
    assert_fails(database.call(&purge(PETS.all())), "index pets of table articles");
    assert_fails(
        database.call(&purge(KeyRange::from(Article::TABLE.key(1)))),
        "must lie within",
    );
    assert_fails(
        run!(database, |tx| BY_OWNER.delete_later(tx, BY_OWNER.all())),
        "it is an index",
    );
    assert_fails(
        run!(database, |tx| JOBS.delete_later(tx, JOBS.all())),
        "belongs to Plimsoll",
    );
    database.level = 4;
    assert_fails(database.call(&purge(Article::TABLE.all())), "level 5");
}

super::also_with_groups!(
    a_remote_client_counts_and_deletes_in_a_cluster,
    entries_follow_the_elements_of_a_list,
    rows_beyond_the_cost_limit_are_counted_listed_and_deleted,
    large_rows_are_deleted_by_a_range_of_their_table,
    an_article_is_deleted_with_several_batches_of_favorites,
    a_client_counts_and_deletes_only_within_its_scope,
);
