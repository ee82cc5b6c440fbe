//! Reads the states of several groups as one sorted sequence, a page of each at a time.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::ControlFlow;

use plimsoll_core::codec::encoded_len;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;
use plimsoll_store::versions::Settled;
use plimsoll_store::{DiskVersions, History, Portion, StoreError, Versions};

/// About how much memory a page takes. Each one begins with a seek in every sorted run.
const PAGE_BYTES: usize = 1 << 20;

const PAGE: Portion = Portion {
    entries: 4_096,
    bytes: PAGE_BYTES,
};

/// Shows the entries of a range at a snapshot, ascending.
pub(super) fn scan(
    versions: &DiskVersions,
    mut range: KeyRange,
    bound: Hlc,
    visit: &mut dyn FnMut(Key, Versioned) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    while !range.is_empty() {
        let page = versions.portion(&range, Timestamp::last_at(bound), PAGE, Direction::Forward);
        let page = versions.checked(page)?;
        let Some((last, _)) = page.last() else { break };
        range = range.beyond(last, Direction::Forward);
        page.into_iter().try_for_each(|(key, found)| visit(key, found))?;
    }
    Ok(())
}

/// One version of a key; a deletion has no value.
pub(super) struct Row {
    pub(super) key: Key,
    pub(super) at: Timestamp,
    pub(super) value: Option<Value>,
}

struct Page<T> {
    entries: VecDeque<T>,
    bytes: usize,
}

impl<T> Page<T> {
    /// Adds an entry that points to so many bytes, and breaks once the page is full.
    fn push(&mut self, entry: T, bytes: usize) -> ControlFlow<()> {
        self.entries.push_back(entry);
        self.bytes += size_of::<T>() + bytes;
        match self.bytes < PAGE_BYTES {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }

    /// Fills the empty page with the entries behind `after`.
    fn refill(&mut self, versions: &DiskVersions, after: Option<&T>, read: &Read<T>) -> Result<(), StoreError> {
        self.bytes = 0;
        read(versions, after, self);
        versions.checked(())
    }
}

type Read<T> = Box<dyn Fn(&DiskVersions, Option<&T>, &mut Page<T>)>;

/// The entries of all states, ascending.
pub(super) struct Merged<'a, T> {
    /// A page is empty only if its state has no further entries.
    pages: Vec<(&'a DiskVersions, Page<T>)>,
    read: Read<T>,
    order: fn(&T, &T) -> Ordering,
}

impl<'a, T> Merged<'a, T> {
    fn new(states: &[&'a DiskVersions], read: Read<T>, order: fn(&T, &T) -> Ordering) -> Result<Self, StoreError> {
        let mut pages = Vec::new();
        for versions in states {
            let mut page = Page {
                entries: VecDeque::new(),
                bytes: 0,
            };
            page.refill(versions, None, &read)?;
            pages.push((*versions, page));
        }
        Ok(Self { pages, read, order })
    }

    pub(super) fn next(&mut self) -> Result<Option<T>, StoreError> {
        let unread = self.pages.iter_mut().filter(|(_, page)| !page.entries.is_empty());
        let least = unread.min_by(|(_, one), (_, other)| (self.order)(&one.entries[0], &other.entries[0]));
        let Some((versions, page)) = least else { return Ok(None) };
        let entry = page.entries.pop_front();
        if page.entries.is_empty() {
            page.refill(versions, entry.as_ref(), &self.read)?;
        }
        Ok(entry)
    }
}

/// The versions of users' keys that a snapshot from `oldest` on can see, by key and time. A deleted
/// range appears as the deletions of its keys.
pub(super) fn rows<'a>(states: &[&'a DiskVersions], oldest: Hlc) -> Result<Merged<'a, Row>, StoreError> {
    let read = move |versions: &DiskVersions, after: Option<&Row>, page: &mut Page<Row>| {
        versions.history(oldest, after.map(|row| (&row.key, row.at)), &mut |key, at, value| {
            if key.is_system() {
                return ControlFlow::Break(());
            }
            let bytes = key.as_bytes().len() + value.map_or(0, |value| value.as_bytes().len());
            let row = Row {
                key: key.clone(),
                at,
                value: value.cloned(),
            };
            page.push(row, bytes)
        });
    };
    // The former owner of a key may still have versions from before a late rule.
    Merged::new(states, Box::new(read), |one, other| {
        (&one.key, one.at).cmp(&(&other.key, other.at))
    })
}

/// The flushed outcomes of the ids above `floor`, by id and time.
pub(super) fn outcomes<'a>(
    states: &[&'a DiskVersions],
    floor: TransactionId,
) -> Result<Merged<'a, Settled>, StoreError> {
    let read = move |versions: &DiskVersions, after: Option<&Settled>, page: &mut Page<Settled>| {
        versions.settled(Some(after.map_or(floor, |last| last.id)), &mut |id, ended| {
            let bytes = encoded_len(&ended.outcome);
            let ended = ended.clone();
            page.push(Settled { id, ended }, bytes)
        });
    };
    Merged::new(states, Box::new(read), |one, other| {
        (one.id, one.ended.effective).cmp(&(other.id, other.ended.effective))
    })
}
