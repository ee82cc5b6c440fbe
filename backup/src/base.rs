//! Writes every entry of a database while it is in use.

use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::time::{Hlc, Timestamp};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::archive::{Archive, OBJECTS_AT_ONCE, encoded, encoded_part};
use crate::coverage::{Entries, OBJECT_BYTES, OBJECT_ROWS, bytes_of, name_of_index, name_of_part};
use crate::error::BackupError;
use crate::tasks::{Tasks, ended};

/// How long one snapshot is read. Nodes keep it for several times as long.
const SNAPSHOT_LASTS: Duration = Duration::from_secs(10);

/// Writes every entry. Returns how many there are, and the last snapshot that was read.
pub(crate) async fn write_base(
    archive: &Archive,
    database: &Plimsoll,
    begun: Hlc,
    previous: Option<Hlc>,
) -> Result<(u64, Hlc), BackupError> {
    let (parts, mut read) = mpsc::channel(1);
    let (database, runtime) = (database.clone(), Handle::current());
    // The entries of a database in this process are read without a wait. On a thread of the runtime
    // that would hold up the other tasks of the program.
    let reading = spawn_blocking(move || {
        runtime.block_on(async {
            let given_up = parts.clone();
            tokio::select! {
                biased;
                () = given_up.closed() => None,
                read = read_entries(database, (begun, previous), SNAPSHOT_LASTS, &parts) => Some(read),
            }
        })
    });
    let (mut writes, mut count) = (Tasks::new(OBJECTS_AT_ONCE), 0);
    while let Some(part) = read.recv().await {
        writes.add(archive.write(&name_of_part(begun, count), part)).await?;
        count += 1;
    }
    let (entries, at) = ended(reading.await).expect("all parts were received")?;
    writes.end().await?;
    let index = encoded(&(at, count, previous));
    archive.write(&name_of_index(begun), index).await?;
    Ok((entries, at))
}

/// Reads every entry, and sends them in parts. Returns how many there are, and the last snapshot
/// that was read.
async fn read_entries(
    database: Plimsoll,
    (begun, previous): (Hlc, Option<Hlc>),
    snapshot_lasts: Duration,
    parts: &mpsc::Sender<Vec<u8>>,
) -> Result<(u64, Hlc), BackupError> {
    let (mut part, mut bytes, mut count) = (Entries::new(), 0, 0);
    let (mut scan, mut at) = (Scan::forward(KeyRange::from(Key::default()), usize::MAX), begun);
    loop {
        // Another replica may be behind the one that was asked before.
        let snapshot = database.snapshot(ReadMode::After(Timestamp::last_at(at))).await?;
        at = snapshot.at();
        let (mut found, since) = (snapshot.scan(scan.clone()), Instant::now());
        let last = loop {
            let Some((key, versioned)) = found.next().await? else {
                break None;
            };
            // A version that is as old as the previous base is in it, or in one before it.
            let is_new = previous.is_none_or(|previous| versioned.timestamp.hlc > previous);
            let value = is_new.then_some(versioned.value);
            bytes += bytes_of(&key, value.as_ref());
            count += 1;
            part.push((key.clone(), value));
            if bytes < OBJECT_BYTES && part.len() < OBJECT_ROWS {
                continue;
            }
            bytes = 0;
            // This fails only if the backup was given up, and then nothing else is read.
            let _ = parts.send(encoded_part(&std::mem::take(&mut part))).await;
            if since.elapsed() >= snapshot_lasts {
                break Some(key);
            }
        };
        let Some(last) = last else {
            if !part.is_empty() {
                let _ = parts.send(encoded_part(&part)).await;
            }
            return Ok((count, at));
        };
        scan.range = scan.range.beyond(&last, scan.direction);
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::key::Value;
    use plimsoll::thunk::Put;
    use plimsoll_core::codec::{Kind, decode};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn entries_of_many_snapshots_are_each_read_once() {
        let database = Plimsoll::builder().in_memory().open().await.unwrap();
        let key = |number: u32| Key::new(format!("k/{number:02}"));
        for number in 0..20 {
            let entries = vec![(key(number), Value::new(vec![1; 1_000_000]))];
            database.submit(&Put { entries }).await.unwrap();
        }
        let (parts, mut read) = mpsc::channel(20);
        let reading = read_entries(database, (Hlc::ZERO, None), Duration::ZERO, &parts);
        assert_eq!(reading.await.unwrap().0, 20);
        drop(parts);
        let (mut found, mut count) = (Vec::new(), 0);
        while let Some(part) = read.recv().await {
            let part: Entries = decode(Kind::Backup, &part).unwrap();
            found.extend(part.into_iter().map(|(key, _)| key));
            count += 1;
        }
        assert!(count >= 4, "{count} parts");
        assert_eq!(found, (0..20).map(key).collect::<Vec<_>>());
    }
}
