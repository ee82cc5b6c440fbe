//! A copy that a feed keeps ends up equal to its table, and reads no more than has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use plimsoll::limits::FEEDS_OF_TABLE_MAX;
use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::runtime::{Builder, FeedConsumer, FeedError};
use plimsoll::table::{Feed, FeedMark, IndexedTable};
use plimsoll::thunk::{Delete, DeleteRange, Put, Registry};
use plimsoll::time::Hlc;
use rand::SeedableRng;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{STRICT, all, builder};
use crate::loopback::{Cluster, PATIENCE};

const NOTES: Table<u64, String> = Table::new("notes");
const BY_LENGTH: Table<(u64, u64), ()> = Table::new("notes.by-length");
const INDEXED: IndexedTable<u64, String> = NOTES
    .indexed(|id, text: &String, entries| entries.add(BY_LENGTH, (text.len() as u64, id)))
    .declaring(&[BY_LENGTH.index(1)]);
const COPY: Feed<u64, String> = Feed::new("copy", NOTES);

const ENDS: Table<(Hlc, u64), ()> = Table::new("notes.ends");
const EXPIRING: IndexedTable<u64, Hlc> = Table::new("passes")
    .indexed(|id, end: &Hlc, entries| entries.ends(ENDS, *end, id))
    .declaring(&[ENDS.index(1)]);

#[thunk]
fn note(tx: &mut Evaluation<'_>, ids: Range<u64>, text: &str, is_indexed: bool) -> Result<(), Abort> {
    ids.clone().try_for_each(|id| match is_indexed {
        true => INDEXED.put(tx, id, &text.to_owned()),
        false => NOTES.put(tx, id, &text.to_owned()),
    })?;
    if text == "refused" {
        Err(Abort::Refused(text.into()))
    } else {
        Ok(())
    }
}

#[thunk]
fn issue(tx: &mut Evaluation<'_>, lasts: Duration) -> Result<(), Abort> {
    let end = tx.now().hlc.plus(lasts);
    EXPIRING.put(tx, 1, &end)
}

fn notes() -> Builder {
    thunks().table(NOTES)
}

fn thunks() -> Builder {
    builder().thunks::<(Note, Issue)>().table(EXPIRING)
}

#[derive(Clone, Default)]
struct Sink {
    rows: BTreeMap<u64, String>,
    mark: Option<FeedMark>,
    delivered: Vec<u64>,
    starts: usize,
}

impl Sink {
    async fn open(&self, database: &Plimsoll) -> FeedConsumer<u64, String> {
        let stored = self.mark.as_ref().map(|mark| format!("{mark}\r\n").parse().unwrap());
        database.consume(COPY, stored).await.unwrap()
    }

    async fn take(&mut self, feed: &mut FeedConsumer<u64, String>, acknowledges: bool) {
        let batch = timeout(PATIENCE, feed.next()).await.expect("a change is lost").unwrap();
        assert!(batch.follows(self.mark.as_ref()));
        if batch.starts_over {
            self.rows.clear();
            self.starts += 1;
        }
        for (id, text) in &batch.rows {
            self.delivered.push(*id);
            match text {
                Some(text) => self.rows.insert(*id, text.clone()),
                None => self.rows.remove(id),
            };
        }
        self.mark = Some(batch.mark.clone());
        if acknowledges {
            batch.acknowledge().await.unwrap();
        }
    }

    /// Returns the keys that it took to become equal.
    async fn catch_up(&mut self, database: &Plimsoll) -> Vec<u64> {
        let (mut feed, table) = (
            self.open(database).await,
            BTreeMap::from_iter(all(database, NOTES).await),
        );
        self.delivered.clear();
        while self.rows != table || self.mark.is_none() {
            self.take(&mut feed, true).await;
        }
        self.delivered.sort_unstable();
        self.delivered.clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_survives_random_writes_crashes_of_its_consumer_and_restarts() {
    let (folder, mut random) = (
        tempfile::tempdir().unwrap(),
        rand_xoshiro::Xoshiro256PlusPlus::seed_from_u64(1),
    );
    let (mut sink, mut model, mut range_deletions) = (Sink::default(), BTreeMap::new(), 0);
    for life in 0..3 {
        let database = notes().folder(folder.path()).open().await.unwrap();
        for step in 0..25 {
            let (first, text) = (random.random_range(0..60), format!("{life}.{step}"));
            let ids = first..first + random.random_range(1..12);
            match random.random_range(0..12) {
                0 => {
                    database
                        .submit(&DeleteRange {
                            range: NOTES.range(ids.clone()),
                        })
                        .await
                        .unwrap();
                    model.retain(|id, _| !ids.contains(id));
                    range_deletions += 1;
                }
                1..4 => {
                    database
                        .submit(&Delete {
                            keys: ids.clone().map(|id| NOTES.key(id)).collect(),
                        })
                        .await
                        .unwrap();
                    model.retain(|id, _| !ids.contains(id));
                }
                4 => drop(database.submit(&note(ids, "refused", false)).await.unwrap_err()),
                size => {
                    // Large rows end a batch in the middle of a round.
                    let text = text.repeat(if size < 8 { 20_000 } else { 1 });
                    database.submit(&note(ids.clone(), &text, false)).await.unwrap();
                    model.extend(ids.map(|id| (id, text.clone())));
                }
            }
            if sink.rows != model && random.random_bool(0.5) {
                let mut feed = sink.open(&database).await;
                match random.random_range(0..4) {
                    0 => drop(feed.next().await.unwrap()),
                    crash => sink.take(&mut feed, crash > 1).await,
                }
            }
        }
        if life == 2 {
            sink.catch_up(&database).await;
        }
        database.shutdown().await;
    }
    assert!(sink.rows == model);
    assert!(
        (2..=range_deletions + 1).contains(&sink.starts),
        "{} starts",
        sink.starts
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_was_away_gets_each_changed_row_once_and_nothing_of_an_index_build() {
    let (folder, mut sink) = (tempfile::tempdir().unwrap(), Sink::default());
    let database = notes().folder(folder.path()).feed(COPY).open().await.unwrap();
    database.submit(&note(0..2_000, "first", false)).await.unwrap();
    assert_eq!(sink.catch_up(&database).await, Vec::from_iter(0..2_000));
    database.shutdown().await;

    let database = thunks().folder(folder.path()).table(INDEXED).open().await.unwrap();
    database.table_ready("notes").await.unwrap();
    for text in ["second", "third"] {
        database.submit(&note(500..1_700, text, true)).await.unwrap();
    }
    assert_eq!(sink.catch_up(&database).await, Vec::from_iter(500..1_700));
    let markers = KeyRange::prefix(Key::new(b"\xff\xff@M\x01notes\0copy\0"));
    assert_eq!(database.scan(markers.clone(), 9).await.unwrap(), []);
    database.submit(&note(0..99, "fourth", true)).await.unwrap();
    assert_eq!((database.scan(markers, 9).await.unwrap().len(), sink.starts), (9, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_expires_is_delivered_as_deleted() {
    let database = notes().open().await.unwrap();
    let mut lasts = Duration::from_millis(300);
    let mut feed = loop {
        database.submit(&issue(lasts)).await.unwrap();
        let mut feed = database.consume(Feed::new("passes", EXPIRING), None).await.unwrap();
        let first = feed.next().await.unwrap();
        if !first.rows.is_empty() {
            first.acknowledge().await.unwrap();
            break feed;
        }
        lasts *= 2;
    };
    assert_eq!(timeout(PATIENCE, feed.next()).await.unwrap().unwrap().rows, [(1, None)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_yields_to_its_successor_and_an_outdated_sink_starts_over() {
    let (database, mut sink) = (notes().open().await.unwrap(), Sink::default());
    sink.catch_up(&database).await;
    let (mut outdated, mut paused, mut idle) = (sink.clone(), sink.open(&database).await, sink.open(&database).await);
    database.submit(&note(0..1, "a", false)).await.unwrap();
    let delayed = paused.next().await.unwrap();
    for text in ["b", "c"] {
        database.submit(&note(0..2, text, false)).await.unwrap();
        sink.catch_up(&database).await;
        assert!(!delayed.follows(sink.mark.as_ref()));
    }
    assert!(matches!(delayed.acknowledge().await, Err(FeedError::Superseded(_))));
    assert!(matches!(idle.next().await, Err(FeedError::Superseded(_))));
    outdated.catch_up(&database).await;
    assert_eq!((sink.starts, outdated.starts), (1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_mark_changes_nothing_until_its_sink_has_started_over() {
    let (database, mut sink) = (notes().open().await.unwrap(), Sink::default());
    sink.catch_up(&database).await;
    let mut outdated = sink.clone();
    database.submit(&note(0..3, "a", false)).await.unwrap();
    sink.catch_up(&database).await;

    let mut late = outdated.open(&database).await;
    let refused = late.next().await.unwrap();
    assert!(refused.starts_over && !refused.follows(sink.mark.as_ref()));
    drop(refused);
    database.submit(&note(0..1, "b", false)).await.unwrap();
    assert_eq!((sink.catch_up(&database).await, sink.starts), (vec![0], 1));

    outdated.catch_up(&database).await;
    let marks = [&sink, &outdated].map(|one| one.mark.clone().unwrap());
    assert_ne!(marks[0].generation(), marks[1].generation());
    assert_eq!((marks[1].position(), outdated.starts), (1, 2));
    database.submit(&note(1..2, "c", false)).await.unwrap();
    assert_eq!((outdated.catch_up(&database).await, outdated.starts), (vec![1], 2));
}

#[derive(Debug, Serialize, Deserialize)]
struct Title {
    title: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Article {
    title: String,
    is_private: Option<bool>,
}

const ARTICLES: Table<u64, Article> = Table::new("articles");

#[thunk]
fn hide(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let (title, is_private) = (String::new(), Some(true));
    ARTICLES.put(tx, id, &Article { title, is_private })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_successor_of_a_consumer_that_has_dropped_fields_gets_the_table_again() {
    let database = builder().thunk::<Hide>().table(ARTICLES).open().await.unwrap();
    let (older, newer) = (
        Feed::new("search", Table::<u64, Title>::new("articles")),
        Feed::new("search", ARTICLES),
    );
    let mut mark: Option<FeedMark> = None;
    // The same type does not walk the table again.
    for id in [1, 2] {
        database.submit(&hide(id)).await.unwrap();
        let mut feed = database.consume(older, mark).await.unwrap();
        let batch = feed.next().await.unwrap();
        assert!(batch.rows.iter().map(|(id, _)| id).eq([&id]));
        mark = Some(batch.mark.to_string().parse().unwrap());
        batch.acknowledge().await.unwrap();
    }
    let mut feed = database.consume(newer, mark).await.unwrap();
    let batch = timeout(PATIENCE, feed.next()).await.unwrap().unwrap();
    let hidden = batch
        .rows
        .iter()
        .filter(|(_, row)| row.as_ref().unwrap().is_private == Some(true));
    assert_eq!((hidden.count(), batch.starts_over), (2, false));
    batch.acknowledge().await.unwrap();
    database.submit(&hide(3)).await.unwrap();
    assert_eq!(feed.next().await.unwrap().rows.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scope_needs_the_whole_table_and_gains_nothing_else_by_it() {
    let database = notes().open().await.unwrap();
    let limited = |prefix: Key| {
        let mut client: Client = "search".parse().unwrap();
        client.scope.keys.push(prefix);
        database.limited_to(client)
    };
    let (whole, part) = (limited("notes\0".into()), limited(NOTES.key(1)));
    let mut sink = Sink::default();
    sink.catch_up(&whole).await;
    database.submit(&note(0..9, "a", false)).await.unwrap();
    let refused = part.consume(COPY, None).await.unwrap_err().to_string();
    assert!(refused.contains("all rows of table notes"), "{refused}");
    let markers = Key::new(b"\xff\xff@M\x01notes\0copy\0");
    part.scan(KeyRange::prefix(markers.clone()), 9).await.unwrap_err();
    whole.scan(KeyRange::from(markers), 9).await.unwrap_err();
    let everything = database
        .read(STRICT, Query::scan(Scan::forward(KeyRange::from(Key::default()), 99)))
        .await;
    assert!(
        everything.unwrap().answer.ranges[0]
            .iter()
            .all(|(key, _)| !key.is_system())
    );
    assert_eq!(sink.catch_up(&whole).await.len(), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_named_and_loses_nothing() {
    let (database, mut sink) = (notes().open().await.unwrap(), Sink::default());
    sink.catch_up(&database).await;
    let mark = sink.mark.as_ref().unwrap().to_string();
    assert!((0..mark.len()).all(|length| mark[..length].parse::<FeedMark>().is_err()));
    let twice = Registry::new().feed(COPY).unwrap().feed(COPY).unwrap_err();
    assert!(twice.to_string().contains("feed copy is already"));

    let stray = Key::from("notes\0x");
    database.submit(&note(0..2, "a", false)).await.unwrap();
    database
        .submit(&Put {
            entries: vec![(stray.clone(), "raw".into())],
        })
        .await
        .unwrap();
    assert!(matches!(
        sink.open(&database).await.next().await,
        Err(FeedError::Row(_))
    ));
    database.submit(&Delete { keys: vec![stray] }).await.unwrap();
    assert_eq!(sink.catch_up(&database).await, [0, 1]);

    let mut refused = BTreeSet::new();
    for number in 1..=FEEDS_OF_TABLE_MAX {
        if let Err(error) = database
            .consume(Feed::new(number.to_string().leak(), NOTES), None)
            .await
        {
            assert!(error.to_string().contains("table notes already has"), "{error}");
            refused.insert(number);
        }
    }
    assert_eq!(refused, [FEEDS_OF_TABLE_MAX].into());
}

/// The sink may hold rows that the lost majority has taken with it.
#[tokio::test(flavor = "multi_thread")]
async fn a_feed_starts_over_after_the_recovery_from_a_lost_majority() {
    let (cluster, mut sink) = (Cluster::new("feed-recovery", 3), Sink::default());
    let start = |node| {
        cluster
            .node(node, cluster.credentials(Some(node)))
            .deadline(PATIENCE)
            .open()
    };
    let put = |id| Put {
        entries: vec![(NOTES.key(id), NOTES.encode_value(&"a".to_owned()).unwrap())],
    };
    let nodes = futures_util::future::try_join_all((1..=3).map(start)).await.unwrap();
    for (id, node) in (0..).zip(nodes.iter().rev()) {
        node.submit(&put(id)).await.unwrap();
        assert_eq!(sink.catch_up(node).await, [id]);
    }
    futures_util::future::join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;
    Plimsoll::recover(&cluster.folder.join("node-1"), Registry::with_builtins(), |_| true).unwrap();
    let survivor = start(1).await.unwrap();
    survivor.submit(&put(9)).await.unwrap();
    sink.catch_up(&survivor).await;
    assert_eq!(sink.starts, 2);
}

/// The sink may hold rows of a replica that had diverged.
#[tokio::test(flavor = "multi_thread")]
async fn a_feed_starts_over_after_a_rebuild() {
    let (folder, mut sink) = (tempfile::tempdir().unwrap(), Sink::default());
    let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
    let database = notes().folder(&old).open().await.unwrap();
    database.submit(&note(0..3, "a", false)).await.unwrap();
    sink.catch_up(&database).await;
    database.shutdown().await;
    Plimsoll::rebuild([&old]).into_embedded(&new, 1).unwrap();
    let database = notes().replicas(1).folder(&new).open().await.unwrap();
    database.submit(&note(3..4, "b", false)).await.unwrap();
    assert_eq!((sink.catch_up(&database).await.len(), sink.starts), (4, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_starts_over_when_an_older_file_copy_is_put_back() {
    let (folder, mut sink) = (tempfile::tempdir().unwrap(), Sink::default());
    let [live, copy] = ["live", "copy"].map(|name| folder.path().join(name));
    let database = notes().folder(&live).open().await.unwrap();
    database.submit(&note(0..3, "a", false)).await.unwrap();
    sink.take(&mut sink.open(&database).await, false).await;
    database.submit(&note(3..4, "b", false)).await.unwrap();
    assert_eq!((sink.catch_up(&database).await, sink.starts), (vec![3], 1));
    database.shutdown().await;
    let copied = std::process::Command::new("cp").arg("-R").args([&live, &copy]).status();
    assert!(copied.unwrap().success());

    let database = notes().folder(&live).open().await.unwrap();
    database.submit(&note(4..5, "undone", false)).await.unwrap();
    sink.take(&mut sink.open(&database).await, false).await;
    assert!(sink.rows.contains_key(&4) && sink.starts == 1);
    database.shutdown().await;

    let database = notes().folder(&copy).open().await.unwrap();
    // A consumer that ends before it stores anything must not make the mark valid.
    drop(
        timeout(PATIENCE, sink.open(&database).await.next())
            .await
            .unwrap()
            .unwrap(),
    );
    assert_eq!((sink.catch_up(&database).await, sink.starts), (vec![0, 1, 2, 3], 2));
}

super::also_with_groups!(
    a_feed_starts_over_when_an_older_file_copy_is_put_back,
    a_feed_starts_over_after_a_rebuild,
    a_copy_survives_random_writes_crashes_of_its_consumer_and_restarts,
    a_consumer_that_was_away_gets_each_changed_row_once_and_nothing_of_an_index_build,
    a_row_that_expires_is_delivered_as_deleted,
    a_scope_needs_the_whole_table_and_gains_nothing_else_by_it,
);
