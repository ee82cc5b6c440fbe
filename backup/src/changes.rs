//! Writes the changes of a database as they come.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange};
use plimsoll::limits::{CHANGES_MAX, VERSION_RETENTION};
use plimsoll::runtime::{Watch, WatchError};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::codec::{self, Kind};
use plimsoll_engine::executor::KeyChange;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};

use crate::archive::{Archive, version_for};
use crate::coverage::{OBJECT_BYTES, OBJECT_ROWS, Span, bytes_of, last_whole, name_of_changes};
use crate::error::BackupError;
use crate::tasks::Tasks;

/// Changes are written after this time at the latest. If the process is killed, only the changes of
/// this time are lost.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How many bytes of changes may wait for a store that is slow or fails.
const WAITING_BYTES_MAX: usize = 256 << 20;

/// The pause before replicas are asked again that have no answer for now.
const PAUSE: Duration = Duration::from_millis(50);

/// A watch of all changes.
pub(crate) fn changes_of_all(database: &Plimsoll) -> Watch {
    database.watch(KeyRange::from(Key::default())).limit(CHANGES_MAX)
}

/// The changes that are not written yet.
struct Pending<'a> {
    archive: &'a Archive,
    writes: Tasks,
    /// The bytes that may still wait for the store.
    room: Arc<Semaphore>,
    /// Ends when all earlier writes have succeeded.
    earlier: Option<oneshot::Receiver<()>>,
    changes: Vec<KeyChange>,
    bytes: usize,
    after: Timestamp,
    since: Instant,
}

impl Pending<'_> {
    fn add(&mut self, changes: Vec<KeyChange>) {
        let size = |change: &KeyChange| bytes_of(&change.key, change.value.as_ref());
        self.bytes += changes.iter().map(size).sum::<usize>();
        self.changes.extend(changes);
    }

    fn is_due(&self) -> bool {
        self.bytes >= OBJECT_BYTES || self.changes.len() >= OBJECT_ROWS || self.since.elapsed() >= WAIT_MAX
    }

    /// Begins to write the changes up to this timestamp. There may be none: then the object says so.
    async fn write(&mut self, upto: Timestamp) -> Result<(), BackupError> {
        let span = Span {
            after: self.after,
            upto,
        };
        (self.after, self.bytes, self.since) = (upto, 0, Instant::now());
        let changes = std::mem::take(&mut self.changes);
        if span.upto == span.after {
            return Ok(());
        }
        let mut bytes = Vec::new();
        let version = version_for(changes.iter().map(|change| (&change.key, &change.value)));
        if codec::encode_in_version(Kind::Backup, version, &changes, &mut bytes).is_err() {
            // Only the deletion of a large range is so large. A new base is smaller.
            self.writes.end().await?;
            return Err(BackupError::Behind);
        }
        let held = Arc::clone(&self.room).acquire_many_owned(bytes.len() as u32).await;
        let (write, tracker) = (
            self.archive.write(&name_of_changes(span), bytes),
            Arc::clone(&self.archive.tracker),
        );
        let (written, later) = oneshot::channel();
        let earlier = self.earlier.replace(later);
        let in_order = async move {
            write.await?;
            drop(held);
            if OptionFuture::from(earlier).await.is_none_or(|earlier| earlier.is_ok()) {
                tracker.on_written(last_whole(upto));
                let _ = written.send(());
            }
            Ok(())
        };
        self.writes.add(in_order).await
    }
}

/// Writes the changes of a watch up to a moment, which `end` tells once it is known. Returns the last
/// moment that can be restored, which may be later.
pub(crate) async fn write_changes(
    mut watch: Watch,
    archive: &Archive,
    end: impl Future<Output = Hlc>,
) -> Result<Hlc, BackupError> {
    let mut end = pin!(end);
    let mut pending = Pending {
        archive,
        writes: Tasks::new(usize::MAX),
        room: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        earlier: None,
        changes: Vec::new(),
        bytes: 0,
        after: watch.begin().await.map_err(BackupError::Watch)?,
        since: Instant::now(),
    };
    let (mut last, mut answered) = (None, Instant::now());
    loop {
        let upto = watch.resume().unwrap_or(pending.after);
        let is_over = last.is_some_and(|last| upto >= Timestamp::last_at(last));
        if is_over || pending.is_due() {
            pending.write(upto).await?;
        }
        if is_over {
            pending.writes.end().await?;
            return Ok(last_whole(upto));
        }
        pending.writes.check()?;
        let batch = tokio::select! {
            batch = watch.advance() => batch,
            moment = &mut end, if last.is_none() => {
                last = Some(moment);
                continue;
            }
        };
        match batch {
            Ok(batch) => {
                answered = Instant::now();
                pending.add(batch.map(|batch| batch.changes).unwrap_or_default());
            }
            Err(WatchError::Collected { .. }) => {
                pending.write(upto).await?;
                pending.writes.end().await?;
                return Err(BackupError::Behind);
            }
            // Later the changes are gone anyway.
            Err(WatchError::Refused(_) | WatchError::Deadline(_)) if answered.elapsed() < VERSION_RETENTION => {
                sleep(PAUSE).await;
            }
            Err(error) => return Err(BackupError::Watch(error)),
        }
    }
}
