//! Consumes the durable feed of a table.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll_core::codec::outline_of;
use plimsoll_core::feed::access::{read_row, table_of};
use plimsoll_core::feed::{Advance, Advanced, FeedName, GroupAdvance, GroupAdvanced};
use plimsoll_engine::client::consumer::{Consumer, RawBatch, Step};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::Compiled;
use super::database::Plimsoll;
use super::error::{ReadError, SubmitError};
use super::shared::check_runtime;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::query::PageEnd;
use plimsoll_core::table::{Feed, FeedMark, RowError, TableKey};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_engine::engine::Page;
use plimsoll_protocol::ReadMode;

/// While nothing changes, the pause between two looks doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Why a feed did not go on. No change is lost.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// Another consumer has acknowledged a batch of this feed.
    #[error("feed {0} has another consumer; read the sink's mark again to take over, and give each sink its own feed")]
    Superseded(String),
    /// The feed could not be read. The same call can be repeated.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The consumer's transaction was refused or has no known outcome. The next call of
    /// [`FeedConsumer::next`] repeats it if necessary.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// A row is not of the feed's types. Its batch comes again until it is mended or deleted.
    #[error(transparent)]
    Row(#[from] RowError),
}

/// Reads a [`Feed`], batch by batch.
pub struct FeedConsumer<K, V> {
    database: Plimsoll,
    feed: Feed<K, V>,
    consumer: Consumer,
}

/// Rows of a table that have changed, as they are at one snapshot.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "its rows come again until it is acknowledged"]
pub struct FeedBatch<'a, K, V> {
    /// Ascending by key. `None` stands for a row that is deleted or has expired.
    pub rows: Vec<(K, Option<V>)>,
    /// What the sink stores together with the rows, and passes to [`Plimsoll::consume`] next time.
    pub mark: FeedMark,
    /// Whether the sink must first forget all that it has, because the whole table follows.
    pub starts_over: bool,
    source: &'a mut FeedConsumer<K, V>,
}

impl Plimsoll {
    /// Begins to read a feed after the batch with this mark. Without a mark, or with one that the
    /// feed cannot continue, the first batch [starts over](FeedBatch::starts_over). See
    /// [`guide::feeds`](crate::guide::feeds).
    ///
    /// # Errors
    ///
    /// See [`FeedError`]. A client needs the role of a writer, and the whole table in its scope.
    pub async fn consume<K, V>(
        &self,
        feed: Feed<K, V>,
        mark: Option<FeedMark>,
    ) -> Result<FeedConsumer<K, V>, FeedError> {
        let name = FeedName {
            table: table_of(feed).name().to_owned(),
            feed: feed.name().to_owned(),
        };
        let mut consumer = Consumer::new(name, mark);
        poll(self, &mut consumer).await?;
        Ok(FeedConsumer {
            database: self.clone(),
            feed,
            consumer,
        })
    }
}

impl<K: TableKey, V: DeserializeOwned> FeedConsumer<K, V> {
    /// Waits for the batch after the last acknowledged one. The future may be dropped at any time.
    ///
    /// # Errors
    ///
    /// See [`FeedError`].
    pub async fn next(&mut self) -> Result<FeedBatch<'_, K, V>, FeedError> {
        let reader = *self.consumer.reader.get_or_insert_with(outline_of::<V>);
        let mut pause = PAUSE_MIN;
        let mut batch = loop {
            match poll(&self.database, &mut self.consumer).await? {
                Some(batch) => break batch,
                None => sleep(pause).await,
            }
            pause = PAUSE_MAX.min(2 * pause);
        };
        let table = table_of(self.feed);
        let mut is_partial = false;
        let decode = |(key, value): &(Key, Option<Value>)| {
            let read = value.as_ref().map(|value| read_row(&table, key, value)).transpose();
            is_partial |= matches!(read, Ok(Some((_, true))));
            let value = read.map(|read| Some(read?.0));
            match (table.decode_key(key), value) {
                // No sink has ever got a row with such a key.
                (Err(_), Ok(None)) => None,
                (key, value) => Some(value.and_then(|value| Ok((key?, value)))),
            }
        };
        let rows = batch.rows.iter().filter_map(decode).collect::<Result<_, _>>()?;
        if is_partial {
            batch.note_partial_reader(reader);
        }
        Ok(FeedBatch {
            rows,
            starts_over: batch.starts_over(),
            mark: batch.mark,
            source: self,
        })
    }
}

impl<K, V> FeedBatch<'_, K, V> {
    /// Whether `stored` is the mark after which this batch was read. If the sink has another one,
    /// a second consumer has written to it, and this batch must not be applied.
    pub fn follows(&self, stored: Option<&FeedMark>) -> bool {
        self.source.consumer.is_at(stored)
    }

    /// Tells the feed that the sink has stored the rows and the mark durably.
    ///
    /// # Errors
    ///
    /// See [`FeedError`].
    pub async fn acknowledge(self) -> Result<(), FeedError> {
        let FeedConsumer { database, consumer, .. } = self.source;
        database.acknowledge_feed(consumer, self.mark).await
    }
}

impl<K, V> fmt::Debug for FeedConsumer<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FeedConsumer").field(&self.feed).finish()
    }
}

#[doc(hidden)]
impl Plimsoll {
    /// The next batch of a consumer, if there is one now.
    pub async fn poll_feed(&self, consumer: &mut Consumer) -> Result<Option<RawBatch>, FeedError> {
        poll(self, consumer).await
    }

    /// Acknowledges the batch with this mark.
    pub async fn acknowledge_feed(&self, consumer: &mut Consumer, mark: FeedMark) -> Result<(), FeedError> {
        let (advanced, at) = advance(self, consumer.on_applied(mark)).await?;
        consumer.on_acknowledged(at);
        match advanced {
            Advanced::Superseded => Err(FeedError::Superseded(consumer.name().feed.clone())),
            // Unless it is done, the next batch starts over.
            Advanced::Done | Advanced::Outdated | Advanced::Groups(_) => Ok(()),
        }
    }
}

#[inline(never)]
fn poll<'a>(database: &'a Plimsoll, consumer: &'a mut Consumer) -> Compiled<'a, Result<Option<RawBatch>, FeedError>> {
    Box::pin(async move {
        check_runtime().map_err(ReadError::from)?;
        consumer.confirms_batches = database.shared.network.is_none();
        let mut step = consumer.look();
        loop {
            step = match step {
                Step::Read(mode, query) => match database.read_page(mode, &query, None).await? {
                    // A replica of this process may answer with the snapshot alone.
                    Page { at, end, .. } if mode == ReadMode::Strict && end == Some(PageEnd::default()) => {
                        Step::Read(ReadMode::At(at), query)
                    }
                    Page { at, found, end } => consumer.on_page(
                        (at, found, end),
                        Hlc::from_unix_millis(database.next_id().unix_millis()),
                    ),
                },
                Step::Submit(next) => consumer.on_advanced(advance(database, next).await?.0),
                Step::CatchUp(further) => {
                    pass_on(database, &further).await?;
                    return Ok(None);
                }
                Step::Wait(pause) => {
                    sleep(pause).await;
                    consumer.look()
                }
                Step::Deliver(batch) => return Ok(Some(batch)),
                Step::Idle => return Ok(None),
                Step::Superseded => return Err(FeedError::Superseded(consumer.name().feed.clone())),
            };
        }
    })
}

/// Submits a consumer's transaction, in each group by itself. Also returns when it has reached all
/// of them.
async fn advance(database: &Plimsoll, advance: Advance) -> Result<(Advanced, Timestamp), SubmitError> {
    let Some(first) = advance.by_group() else {
        let committed = database.submit(&advance).await?;
        return Ok((committed.output, committed.timestamp));
    };
    let committed = database.submit(&first).await?;
    let GroupAdvanced { advanced, further } = committed.output;
    let last = pass_on(database, &further).await?;
    Ok((advanced, last.unwrap_or(committed.timestamp)))
}

/// Returns the last of their timestamps.
async fn pass_on(database: &Plimsoll, further: &[GroupAdvance]) -> Result<Option<Timestamp>, SubmitError> {
    let mut last = None;
    for submitted in join_all(further.iter().map(|one| database.submit(one))).await {
        last = last.max(Some(submitted?.timestamp));
    }
    Ok(last)
}
