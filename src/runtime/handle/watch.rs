//! Watches a range of keys: every committed change, in the order of timestamps.
//!
//! A [`Watch`] asks, and a replica answers when there are changes. A replica sends only what was
//! asked for, so neither side has to hold more than one answer. Evaluated changes are final and the
//! same on every replica, so a watch may go on at any other replica. The watch holds only its
//! place. The replica's half is in the engine, and the changes come from
//! [`executor`](plimsoll_engine::executor).

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, try_unfold};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

use super::Compiled;
use super::database::Plimsoll;
use super::error::{ReadError, Unavailable, WatchError};
use super::shared::check_runtime;
use super::snapshot::{Entries, Snapshot};
use crate::runtime::mail::calls::{Calls, NotTaken};
use plimsoll_core::key::KeyRange;
use plimsoll_core::limits::{CHANGES_MAX, REMOTE_WATCHES_MAX, VERSION_RETENTION};
use plimsoll_engine::client::failover::{PAUSE, is_passing, keep};
use plimsoll_engine::engine::{Answer, Call, LocalReader};
use plimsoll_engine::executor::{Changes, ChangesQuery, KeyChange, Place, SnapshotError};
use plimsoll_protocol::{Query, ReadMode, Refusal, Reply, Scan};

use plimsoll_core::time::{Hlc, Timestamp};

/// Changes in one batch, unless the watch sets another limit.
const LIMIT: usize = 1_000;

/// How long to wait for one replica before another one is asked. A working node elsewhere answers
/// sooner, even if it has no changes.
const PATIENCE: Duration = Duration::from_secs(5);

/// How long the announcement of a watch may take to reach a replica.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(20);

/// The least time between two questions, when the answer to the first had no changes.
const QUESTION_EVERY: Duration = Duration::from_millis(50);

/// By how much the timestamp of a strict read may be ahead of those that other nodes issue at the
/// same moment: twice the default bound on a clock's offset.
const CLOCKS_APART: Duration = Duration::from_secs(1);

/// A watch on a range of keys. It never ends, and goes on at another replica when one fails.
///
/// Each change comes at least once: exactly once from one watch, and again from a watch that begins
/// at an earlier place. The watch fetches changes only while a caller waits in [`Watch::next`], so
/// a slow consumer costs no memory. A consumer that falls behind by more than what is
/// [kept](crate::limits::VERSION_RETENTION) gets [`WatchError::Collected`]. A remote handle refuses
/// to begin more than [`REMOTE_WATCHES_MAX`](crate::limits::REMOTE_WATCHES_MAX) at a time.
///
/// To get everything, read the range at a snapshot, and watch after that snapshot:
///
/// ```
/// # use plimsoll::Plimsoll;
/// # use plimsoll::key::KeyRange;
/// # use plimsoll::query::{Query, ReadMode, Scan};
/// # use plimsoll::thunk::Put;
/// # use plimsoll::time::Timestamp;
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let database = Plimsoll::builder().in_memory().replicas(3).open().await?;
/// let range = KeyRange::prefix("user/".into());
/// let query = Query { keys: vec![], ranges: vec![Scan::forward(range.clone(), 1_000)] };
/// let rows = database.read(ReadMode::Strict, query).await?;
/// // ... keep what was read, and then:
/// let mut watch = database.watch(range).after(Timestamp::last_at(rows.at));
/// database.submit(&Put { entries: vec![("user/ann".into(), "1".into())] }).await?;
/// let batch = watch.next().await?;
/// assert_eq!(batch.changes[0].key, "user/ann".into());
/// // A watch that begins after this one sees what follows, also in another process.
/// let resume: Timestamp = batch.resume;
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    database: Plimsoll,
    range: KeyRange,
    limit: usize,
    created: Creation,
    /// How far the watch was answered; `None` before it has begun.
    place: Option<Place>,
    /// Where another watch goes on after what this one has returned.
    resume: Timestamp,
    /// The changes that have come so far of a transaction that is larger than one answer.
    begun: Vec<KeyChange>,
    /// Which replica to ask first.
    turn: usize,
    /// Keeps the changes from the start of the watch on, until it has caught up.
    leased: Option<Snapshot>,
    /// Its place among the watches of a remote handle.
    permit: Option<OwnedSemaphorePermit>,
}

/// What the handle knew when [`Plimsoll::watch`] was called, which cannot wait for a replica.
#[derive(Clone, Copy, Debug)]
struct Creation {
    instant: Instant,
    /// How far a replica of this process had evaluated, if one served.
    evaluated: Option<Hlc>,
    /// The newest transaction that the handle had answered.
    answered: Hlc,
}

/// What a watch returns at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The changes, ascending by timestamp, and within one timestamp by key. There is at least one.
    /// A transaction is in the batch with everything that it did in the range, or not at all.
    pub changes: Vec<KeyChange>,
    /// Where to [go on](Watch::after) once these changes have been handled. Every change of the
    /// range at or below it has been returned.
    pub resume: Timestamp,
}

impl Plimsoll {
    /// Watches a range of keys. The watch gets every change that follows this call, however late
    /// it is first asked, unless [`Watch::after`] or [`Watch::begin`] sets another place.
    ///
    /// It gets no earlier change of this handle. In a cluster it may get those that other clients
    /// have made just before: within the last second, if this process has no replica.
    pub fn watch(&self, range: KeyRange) -> Watch {
        let shared = self.shared();
        let readers = shared.own.iter().filter_map(|replica| replica.calls.reader().get());
        Watch {
            created: Creation {
                instant: Instant::now(),
                evaluated: readers.filter_map(LocalReader::evaluated).max(),
                answered: shared.answered(),
            },
            turn: shared.turn(),
            database: self.clone(),
            range,
            limit: LIMIT,
            place: None,
            resume: Timestamp::last_at(Hlc::ZERO),
            begun: Vec::new(),
            leased: None,
            permit: None,
        }
    }
}

impl Plimsoll {
    /// Returns what is in a range, and a watch that begins where the entries end. Together they
    /// miss nothing.
    ///
    /// If this process has a replica, the snapshot is [leased](Snapshot::leased) until the entries
    /// are read and the watch has caught up, so drop whichever of them you do not use. Otherwise
    /// both must happen within [`VERSION_RETENTION`].
    ///
    /// ```
    /// # use plimsoll::prelude::*;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let database = Plimsoll::builder().in_memory().replicas(3).open().await?;
    /// const AGES: Table<String, u8> = Table::new("ages");
    /// database.submit(&AGES.putting("ann", &31)?).await?;
    ///
    /// let (mut entries, mut watch) = database.follow(AGES.all()).await?;
    /// while let Some((key, found)) = entries.next().await? {
    ///     assert_eq!(AGES.decode_row(&key, &found.value)?, ("ann".to_owned(), 31));
    /// }
    /// database.submit(&AGES.deleting("ann")).await?;
    /// let batch = watch.next().await?;
    /// assert_eq!(batch.changes[0].row(AGES)?, ("ann".to_owned(), None));
    /// # database.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// No replica could say what the present state is. Trying again is safe.
    pub async fn follow(&self, range: KeyRange) -> Result<(Entries, Watch), ReadError> {
        let snapshot = self.snapshot(ReadMode::Strict).await?;
        let mut watch = self.watch(range.clone()).after(Timestamp::last_at(snapshot.at()));
        watch.leased = snapshot.leased().await.ok();
        let snapshot = watch.leased.clone().unwrap_or(snapshot);
        Ok((snapshot.scan(Scan::forward(range, usize::MAX)), watch))
    }
}

impl Watch {
    /// The same changes as a stream, which ends after the first error. The last batch says where to
    /// [go on](Watch::after).
    pub fn into_stream(self) -> impl Stream<Item = Result<Batch, WatchError>> + Send {
        try_unfold(self, async |mut watch| {
            let batch = watch.next().await?;
            Ok(Some((batch, watch)))
        })
    }

    /// Begins after this timestamp: the `resume` of a batch, the place where a transaction took
    /// effect, or `Timestamp::last_at(rows.at)` of a read.
    ///
    /// The timestamp may lie back at least [`VERSION_RETENTION`](crate::limits::VERSION_RETENTION),
    /// by the clock of timestamps. A replica that was started again has only what was written since
    /// its last flush.
    pub fn after(mut self, timestamp: Timestamp) -> Self {
        self.go_to(timestamp);
        self
    }

    /// Sets how many changes a batch has at most: 1,000 by default, and from 1 to [`CHANGES_MAX`].
    /// A single transaction with more changes is still returned as a whole.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit.clamp(1, CHANGES_MAX);
        self
    }

    /// Begins now, if the watch has not begun. It then sees everything that follows, and nothing
    /// that was answered to any client before. Returns the place where the watch stands.
    ///
    /// # Errors
    ///
    /// No replica could say what the present timestamp is, see [`ReadMode::Strict`]. Trying again
    /// is safe.
    pub async fn begin(&mut self) -> Result<Timestamp, WatchError> {
        self.admit().map_err(WatchError::Refused)?;
        if self.place.is_none() {
            let now = self.present().await?;
            self.go_to(Timestamp::last_at(now));
        }
        Ok(self.resume)
    }

    /// Checks that the handle may have this watch.
    fn admit(&mut self) -> Result<(), Refusal> {
        self.database.check_range(&self.range)?;
        let shared = self.database.shared();
        if self.permit.is_none() && shared.own.is_empty() {
            let what = "watches are open on this remote handle";
            let permit = Arc::clone(&shared.watches).try_acquire_owned();
            self.permit = Some(permit.map_err(|_| Refusal::overloaded(what, REMOTE_WATCHES_MAX))?);
        }
        Ok(())
    }

    async fn present(&self) -> Result<Hlc, WatchError> {
        self.announce().await;
        let now = self.database.read(ReadMode::Strict, Query::default()).await;
        Ok(now.map_err(WatchError::NotBegun)?.at)
    }

    /// A bound above which lie all transactions that took effect after the watch was created.
    async fn bound_at_creation(&self) -> Result<Hlc, WatchError> {
        let bound = match self.created.evaluated {
            Some(evaluated) => evaluated,
            None => {
                let now = self.present().await?;
                now.minus(self.created.instant.elapsed() + CLOCKS_APART)
            }
        };
        Ok(bound.max(self.created.answered))
    }

    /// Returns the place from which another watch can go on; `None` before this watch has begun.
    ///
    /// The place also moves on while nothing in the range changes, so that it does not grow older
    /// than what is kept. So a caller that stores it should store it again from time to time.
    pub fn resume(&self) -> Option<Timestamp> {
        self.place.as_ref().map(|_| self.resume)
    }

    /// Waits for the next changes.
    ///
    /// The future may be dropped at any time, for example by a time-out around it: nothing is lost,
    /// and the next call goes on.
    ///
    /// # Errors
    ///
    /// See [`WatchError`]. All errors but [`WatchError::Collected`] may pass: the next call goes on
    /// from the same place.
    pub async fn next(&mut self) -> Result<Batch, WatchError> {
        loop {
            if let Some(batch) = self.advance().await? {
                return Ok(batch);
            }
        }
    }

    /// Like [`Watch::next`], but returns `None` when a replica says that there is nothing new. This
    /// happens about once a second, so that a caller can store how far the watch has
    /// [come](Watch::resume).
    ///
    /// # Errors
    ///
    /// Like those of [`Watch::next`].
    pub async fn advance(&mut self) -> Result<Option<Batch>, WatchError> {
        check_runtime()?;
        self.admit().map_err(WatchError::Refused)?;
        if self.place.is_none() {
            let bound = self.bound_at_creation().await?;
            self.go_to(Timestamp::last_at(bound));
        }
        let asked = Instant::now();
        let changes = self.ask().await?;
        if changes.changes.is_empty() {
            // A replica that has no room for another waiting watch answers at once.
            sleep(QUESTION_EVERY.saturating_sub(asked.elapsed())).await;
        }
        let batch = self.take_in(changes);
        // With half of the retention left, there is time to ask again.
        if self.database.shared().now_ms() < self.resume.hlc.plus(VERSION_RETENTION / 2).unix_millis() {
            self.leased = None;
        }
        Ok(batch)
    }

    fn go_to(&mut self, timestamp: Timestamp) {
        self.place = Some(Place::after(timestamp));
        self.resume = timestamp;
        self.begun.clear();
    }

    /// Returns the transactions that have come as a whole, if any.
    fn take_in(&mut self, answer: Changes) -> Option<Batch> {
        let Changes { changes, upto } = answer;
        let mut whole = std::mem::take(&mut self.begun);
        whole.extend(changes);
        match &upto.key {
            None => self.resume = upto.timestamp,
            Some(_) => {
                let split = whole.partition_point(|change| change.timestamp < upto.timestamp);
                self.begun = whole.split_off(split);
                self.resume = whole.last().map_or(self.resume, |last| last.timestamp);
            }
        }
        self.place = Some(upto);
        let resume = self.resume;
        let changes = whole;
        (!changes.is_empty()).then_some(Batch { changes, resume })
    }

    /// Makes the replica that is asked first keep the following changes at hand. Otherwise a watch
    /// of a busy database would have missed some before its first question. The replica would then
    /// search for them in all of its versions.
    async fn announce(&self) {
        let replicas = self.database.shared().beginning_at(self.turn);
        if let Some((_, replica)) = replicas.into_iter().next()
            && let Ok(answer) = replica.send(Call::AnnounceWatch)
        {
            // The watch works without the announcement, so a slow replica is not waited for.
            let _ = timeout(ANNOUNCED_WITHIN, answer).await;
        }
    }

    /// Whether every replica that has run for long enough has the changes after this place.
    fn is_young(&self) -> bool {
        self.database.shared().now_ms() < self.resume.hlc.plus(VERSION_RETENTION).unix_millis()
    }

    /// Returns the answer of the first replica that has one.
    #[inline(never)]
    fn ask(&mut self) -> Compiled<'_, Result<Changes, WatchError>> {
        Box::pin(async move {
            let checked = self.range.check_order();
            checked.map_err(|error| WatchError::NotBegun(ReadError::Row(error.into())))?;
            let since = Instant::now();
            let after = self.place.clone().expect("the watch has begun");
            let query = ChangesQuery {
                range: self.range.clone(),
                after,
                limit: self.limit,
            };
            loop {
                let (mut refusal, mut oldest_kept, mut is_any_silent) = (None, None::<Hlc>, false);
                let replicas = self.database.shared().beginning_at(self.turn);
                for (place, replica) in replicas {
                    let asked = tokio::select! {
                        asked = ask_one(&replica, &query) => asked,
                        () = self.database.shared().falls_silent(place) => Asked::Gone,
                    };
                    match asked {
                        Asked::Answer(changes) => {
                            // A replica that has made no progress may be cut off from the others.
                            let has_come_on = changes.upto > query.after;
                            self.turn = place + usize::from(!has_come_on);
                            return Ok(changes);
                        }
                        Asked::Refused(why) => keep(&mut refusal, why),
                        Asked::Collected(oldest) => {
                            oldest_kept = Some(oldest_kept.map_or(oldest, |other| other.min(oldest)));
                        }
                        Asked::Gone => is_any_silent = true,
                    }
                }
                let is_over = since.elapsed() >= self.database.deadline();
                if let Some(oldest) = oldest_kept {
                    // A replica that was started again lacks changes that the others still have.
                    let is_other_awaited = is_any_silent || refusal.as_ref().is_some_and(is_passing);
                    if is_over || !is_other_awaited || !self.is_young() {
                        let after = self.resume;
                        return Err(WatchError::Collected { after, oldest });
                    }
                    sleep(PAUSE).await;
                    continue;
                }
                match refusal {
                    // Other calls have filled a queue, which is no reason to end a watch.
                    Some(Refusal::Overloaded { .. }) if !is_over => sleep(QUESTION_EVERY).await,
                    Some(refusal) if is_over || !is_passing(&refusal) => return Err(WatchError::Refused(refusal)),
                    None if self.database.shared().have_all_stopped() => return Err(Unavailable::Stopped.into()),
                    None if is_over => return Err(WatchError::Deadline(self.database.deadline())),
                    _ => sleep(PAUSE).await,
                }
            }
        })
    }
}

/// The result of asking one replica.
enum Asked {
    /// Includes an answer without changes.
    Answer(Changes),
    Refused(Refusal),
    /// The replica has all changes above this bound, and the question begins below it.
    Collected(Hlc),
    /// The replica has stopped, or the connection to it has broken.
    Gone,
}

async fn ask_one(replica: &Calls, query: &ChangesQuery) -> Asked {
    let answer = match replica.send(Call::Changes(query.clone())) {
        Ok(answer) => answer,
        Err(NotTaken::Refused(refusal)) => return Asked::Refused(refusal),
        Err(NotTaken::Stopped) => return Asked::Gone,
    };
    match timeout(PATIENCE, answer).await {
        Ok(Ok(Answer::Changes(Ok(changes), _))) => Asked::Answer(changes),
        Ok(Ok(Answer::Changes(Err(SnapshotError::Collected { oldest, .. }), _))) => Asked::Collected(oldest),
        Ok(Ok(Answer::Reply(Reply::Refused(refusal)))) => Asked::Refused(refusal),
        Ok(_) => Asked::Gone,
        Err(_) => Asked::Answer(Changes::none(query.after.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(count: u64) -> Timestamp {
        Timestamp {
            hlc: plimsoll_core::time::Hlc::from_bits(count),
            node: plimsoll_core::id::NodeId::new(1),
        }
    }

    fn changes(names: &[(u64, &str)], upto: Place) -> Changes {
        let changes = names.iter().map(|(count, key)| KeyChange {
            timestamp: at(*count),
            key: (*key).into(),
            value: None,
        });
        Changes {
            changes: changes.collect(),
            upto,
        }
    }

    fn inside(count: u64, key: &str) -> Place {
        Place {
            timestamp: at(count),
            key: Some(key.into()),
        }
    }

    #[tokio::test]
    async fn a_transaction_that_comes_in_pieces_is_given_as_a_whole_and_resumed_in_front_of() {
        let database = Plimsoll::builder()
            .in_memory()
            .open()
            .await
            .expect("one replica in memory");
        let mut watch = database.watch(KeyRange::from("".into())).after(at(1));
        let names = |batch: Option<Batch>| {
            let batch = batch?;
            let counts = batch.changes.iter().map(|change| change.timestamp.hlc.bits());
            Some((counts.collect::<Vec<_>>(), batch.resume))
        };
        let given = watch.take_in(changes(&[(2, "a"), (3, "a")], inside(3, "a")));
        assert_eq!(names(given), Some((vec![2], at(2))));
        let given = watch.take_in(changes(&[(3, "b")], inside(3, "b")));
        assert_eq!((names(given), watch.resume()), (None, Some(at(2))));
        let given = watch.take_in(changes(&[(3, "c"), (4, "a")], Place::after(at(7))));
        assert_eq!(names(given), Some((vec![3, 3, 3, 4], at(7))));
        assert_eq!(names(watch.take_in(changes(&[], Place::after(at(9))))), None);
        assert_eq!(watch.resume(), Some(at(9)), "it moves on although nothing has changed");
    }
}
