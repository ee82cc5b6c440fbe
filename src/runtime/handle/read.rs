//! Reads. A result that is larger than one answer comes page by page, all at one snapshot.
//!
//! A replica of this process is read on the caller's thread, without a message, wherever that is
//! possible: see [`LocalReader`](plimsoll_engine::engine::LocalReader).

use plimsoll_core::thunk::query::first_expiry;
use plimsoll_engine::client::paging::{PageCursor, PageRequest, Paged, PartialRead};
use plimsoll_engine::client::quorum_read::Dated;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::Compiled;
use super::database::{Plimsoll, Rows};
use super::error::ReadError;
use crate::runtime::mail::calls::{Calls, Testifying};
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::limits::QUERY_PARTS_MAX;
use plimsoll_core::query::PageEnd;
use plimsoll_core::table::RowError;
use plimsoll_core::time::Hlc;
use plimsoll_engine::client::failover::Kind;
use plimsoll_engine::engine::{Answer, Call, ColdRead, Page};
use plimsoll_engine::executor;
use plimsoll_protocol::{Query, ReadMode, Scan};

impl Plimsoll {
    /// Reads single keys and ranges at one snapshot, however much they hold: a result that is
    /// larger than one answer comes page by page.
    ///
    /// A query has at most [`QUERY_PARTS_MAX`](crate::limits::QUERY_PARTS_MAX) keys and ranges. All
    /// that they hold comes into this process's memory. Where that may be too much, use
    /// [`Snapshot::scan`](super::snapshot::Snapshot::scan), which returns one entry after the
    /// other.
    ///
    /// Where a replica of this process has evaluated the snapshot, the read costs a look-up on this
    /// thread. That look-up also reads from disk what is not in memory. After each 256 KiB other
    /// tasks get their turn. Such a read needs no tokio runtime. Otherwise the call asks a replica.
    ///
    /// # Errors
    ///
    /// Nothing was read, and trying again is safe. The deadline applies to each page, and also to
    /// the question which snapshot a strict read sees. A read that takes longer than a snapshot is
    /// kept ends with [`SnapshotError::Collected`](plimsoll_engine::executor::SnapshotError::Collected).
    pub async fn read(&self, mode: ReadMode, query: Query) -> Result<Rows, ReadError> {
        let (mut rows, _) = self.read_quickly(mode, &query).await?;
        for (key, found) in rows.answer.ranges.iter_mut().flatten() {
            key.detach();
            found.value.detach();
        }
        Ok(rows)
    }

    /// The same, with [its horizon](super::shared::Shared::quickly).
    #[inline(never)]
    pub(super) fn read_quickly<'a>(
        &'a self,
        mode: ReadMode,
        query: &'a Query,
    ) -> Compiled<'a, Result<(Rows, Hlc), ReadError>> {
        let read = move |mode, testifying: Option<Testifying>| async move {
            let found = self.read_whole(mode, query, testifying.as_ref()).await?;
            let scanned = found.answer.ranges.iter().flatten().map(|(_, found)| found);
            Ok(Dated {
                at: found.at,
                until: first_expiry(found.answer.keys.iter().flatten().chain(scanned)),
                found,
            })
        };
        Box::pin(async move {
            match query.parts() {
                // What will be read at this snapshot is not known.
                0 => Ok((read(mode, None).await?.found, Hlc::ZERO)),
                _ => self.shared.quickly(mode, read).await,
            }
        })
    }

    pub(super) async fn read_whole(
        &self,
        mode: ReadMode,
        query: &Query,
        testifying: Option<&Testifying>,
    ) -> Result<Rows, ReadError> {
        let Page { at, found, end } = self.read_page(mode, query, testifying).await?;
        let answer = match Paged::first(query, at, found, end) {
            Paged::Whole(answer) => answer,
            // Few reads have a second page, so the others do not carry the future for it.
            Paged::Partial(read) => Box::pin(self.read_rest(read)).await?,
        };
        Ok(Rows { at, answer })
    }

    async fn read_rest(&self, mut read: PartialRead) -> Result<executor::Answer, ReadError> {
        loop {
            yield_now().await;
            let PageRequest { mode, query } = read.request();
            let page = self.read_page(*mode, query, None).await?;
            read = match read.on_page(page.found, page.end) {
                Paged::Whole(answer) => return Ok(answer),
                Paged::Partial(read) => read,
            };
        }
    }

    /// The mode in which a replica of this process may be able to read without a call.
    pub(super) async fn local_mode(&self, mode: ReadMode) -> Result<ReadMode, ReadError> {
        // A read on this thread waits for nothing. Without this, a task that reads again and again
        // would keep its thread from all other tasks.
        consume_budget().await;
        Ok(match mode {
            ReadMode::Strict => Box::pin(self.shared.strict_snapshot())
                .await?
                .map_or(mode, ReadMode::At),
            ReadMode::Snapshot => self.shared.snapshot_mode(),
            mode => mode,
        })
    }

    pub(super) async fn read_page(
        &self,
        mut mode: ReadMode,
        query: &Query,
        testifying: Option<&Testifying>,
    ) -> Result<Page, ReadError> {
        self.check_query(query).map_err(ReadError::Refused)?;
        for scan in &query.ranges {
            scan.range.check_order().map_err(RowError::from)?;
        }
        if query.parts() > 0 || mode != ReadMode::Strict {
            mode = self.local_mode(mode).await?;
        }
        let page = match self.shared.read_here(|reader| reader.read(mode, query)) {
            Some(Ok(page)) => page,
            Some(Err(read)) => Box::pin(read_cold(self, read, mode, query)).await?,
            // To copy this large future would be much of the cost of a read on this thread.
            None => Box::pin(ask(self, mode, query, testifying)).await?,
        };
        match mode {
            ReadMode::Strict => self.shared.saw_present(page.at),
            _ => self.shared.saw(page.at),
        }
        Ok(page)
    }

    /// Returns the newest value of a key, or `None` if there is none. Sees everything that the
    /// database had answered to any client before this call.
    ///
    /// # Errors
    ///
    /// Nothing was read, and trying again is safe.
    pub async fn get(&self, key: impl Into<Key>) -> Result<Option<Value>, ReadError> {
        let rows = self.read(ReadMode::Strict, Query::keys([key.into()])).await?;
        let found = rows.answer.keys.into_iter().next().flatten();
        Ok(found.map(|versioned| versioned.value))
    }

    /// Returns the first `limit` entries of a range, ascending. Sees everything that the database
    /// had answered to any client before this call.
    ///
    /// # Errors
    ///
    /// Nothing was read, and trying again is safe.
    pub async fn scan(&self, range: KeyRange, limit: usize) -> Result<Vec<(Key, Value)>, ReadError> {
        let query = Query::scan(Scan::forward(range, limit));
        let rows = self.read(ReadMode::Strict, query).await?;
        let entries = rows.answer.ranges.into_iter().flatten();
        Ok(entries.map(|(key, versioned)| (key, versioned.value)).collect())
    }
}

/// A query of which some pages may have been read.
pub(super) struct Pages(PageCursor);

impl Pages {
    pub(super) fn new(mode: ReadMode, query: Query) -> Self {
        Self(PageCursor::new(mode, query))
    }

    /// Returns the next page, or `None` after the last one. The first page decides on the snapshot,
    /// and the others are of the same snapshot. Each call needs the same `database`.
    ///
    /// The future may be dropped at any time: nothing is lost, and the next call goes on. After an
    /// error the page was not read, and the next call tries again.
    #[inline(never)]
    pub(super) fn next<'a>(&'a mut self, database: &'a Plimsoll) -> Compiled<'a, Result<Option<Page>, ReadError>> {
        Box::pin(async move {
            let Some(PageRequest { mode, query }) = self.0.request() else {
                return Ok(None);
            };
            if self.0.has_begun() {
                yield_now().await;
            }
            let page = database.read_page(*mode, query, None).await?;
            self.0.on_page(page.at, page.end.as_ref());
            Ok(Some(page))
        })
    }
}

/// Asks the replicas for a page. If the snapshot must be waited for, a replica of this process is
/// asked for the snapshot only, and the page is read on this thread.
async fn ask(
    database: &Plimsoll,
    mode: ReadMode,
    query: &Query,
    testifying: Option<&Testifying>,
) -> Result<Page, ReadError> {
    let is_awaited =
        !matches!(mode, ReadMode::Snapshot | ReadMode::At(_)) && (1..=QUERY_PARTS_MAX).contains(&query.parts());
    let reads_here = |replica: &Calls| is_awaited && replica.is_here();
    let call = |replica: &Calls| {
        let query = match reads_here(replica) {
            true => Query::default(),
            false => query.clone(),
        };
        Call::Read { mode, query }
    };
    let page = |replica: &Calls, answer| match answer {
        Answer::Rows(Ok(Page { at, .. }), _) if reads_here(replica) => {
            let page = replica.read_here(ReadMode::At(at), query);
            // If the page cannot be read here, this page ends where it began. The next page is then
            // asked for at the same snapshot.
            Some(Ok(page.unwrap_or_else(|| Page {
                at,
                found: executor::Answer::default(),
                end: Some(PageEnd::default()),
            })))
        }
        // From here on the caller holds the bytes of the page.
        Answer::Rows(page, _) => Some(page),
        _ => None,
    };
    let home = database.members_with(query).unwrap_or_default();
    database
        .read_anywhere(Kind::Read(mode), testifying, &home, call, page)
        .await
}

/// Has a disk thread read a page. If it cannot, the replicas are asked, which say why.
async fn read_cold(database: &Plimsoll, read: ColdRead, mode: ReadMode, query: &Query) -> Result<Page, ReadError> {
    let (sender, page) = tokio::sync::oneshot::channel();
    read.start(
        query.clone(),
        sender,
        |to| !to.is_closed(),
        |to, page| drop(to.send(page)),
    );
    match page.await {
        Ok(page) => Ok(page),
        Err(_) => ask(database, mode, query, None).await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::runtime::handle::shared::Shared;
    use crate::runtime::mail::code::Code;
    use crate::runtime::mail::inbox::inbox;
    use plimsoll_core::id::NodeId;
    use plimsoll_core::thunk::Registry;
    use plimsoll_engine::engine::HeldBytes;
    use plimsoll_engine::executor::SnapshotError;
    use plimsoll_protocol::{Refusal, Reply};

    const AT: Hlc = Hlc::from_unix_millis(1_800_000_000_000);

    /// A database whose first replica gives one answer to every read, and whose second replica can
    /// read. Returns also how many times each was asked.
    fn database(first: impl Fn() -> Answer + Send + 'static) -> (Plimsoll, [Arc<AtomicUsize>; 2]) {
        let found = || {
            let (found, end) = (executor::Answer::default(), None);
            Answer::Rows(Ok(Page { at: AT, found, end }), HeldBytes::default())
        };
        let answers: [Box<dyn Fn() -> Answer + Send>; 2] = [Box::new(first), Box::new(found)];
        let asked = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        let replicas = answers.into_iter().zip(&asked).zip(1..).map(|((answer, asked), node)| {
            let (handle, mut inbox) = inbox(NodeId::new(node), 1);
            let asked = Arc::clone(asked);
            tokio::spawn(async move {
                while let Some((caller, _)) = inbox.calls.recv().await {
                    asked.fetch_add(1, Ordering::SeqCst);
                    caller.send(answer());
                }
            });
            handle
        });
        let code = Code::new(Registry::with_builtins());
        let shared = Shared::here(replicas.collect(), code, Duration::from_secs(5), None);
        (Plimsoll::new(shared), asked)
    }

    async fn read(database: &Plimsoll, mode: ReadMode) -> Result<Hlc, ReadError> {
        Ok(database.read(mode, Query::keys([Key::from("a")])).await?.at)
    }

    #[tokio::test]
    async fn what_fails_because_of_a_replica_is_asked_of_the_next_one() {
        let collected = SnapshotError::Collected { at: AT, oldest: AT };
        for error in [SnapshotError::Failed, collected] {
            let (database, _) = database(move || Answer::Rows(Err(error), HeldBytes::default()));
            for mode in [ReadMode::Strict, ReadMode::At(AT)] {
                // Each of the two replicas is the first to be asked once.
                assert_eq!(read(&database, mode).await, Ok(AT), "{error}");
                assert_eq!(read(&database, mode).await, Ok(AT), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn what_fails_because_of_the_question_is_asked_of_nobody_else() {
        let too_large = || Refusal::TooLarge {
            what: "it has 2".to_owned(),
            limit: 1,
        };
        let (database, [first, second]) = database(move || Answer::Reply(Reply::Refused(too_large())));
        assert_eq!(
            read(&database, ReadMode::Strict).await,
            Err(ReadError::Refused(too_large()))
        );
        assert_eq!((first.load(Ordering::SeqCst), second.load(Ordering::SeqCst)), (1, 0));
    }
}
