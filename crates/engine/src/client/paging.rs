//! Reads whose result is larger than one answer. The first page decides on the snapshot, and every
//! later page is read at that snapshot, from whichever replica has it.
//!
//! [`Paged`] joins the pages into one answer, and [`PageCursor`] serves a caller that takes them
//! one by one. Neither does any I/O, so the library and the simulator run the same code.

use crate::executor::Answer;
use plimsoll_core::query::{PageEnd, Query, ReadMode};
use plimsoll_core::time::Hlc;

/// The request for one page of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The snapshot.
    pub mode: ReadMode,
    /// What is left to read.
    pub query: Query,
}

impl PageRequest {
    /// The request that follows a page of `query`, which was read at `at` and stopped at `end`.
    fn after(query: &Query, at: Hlc, end: &PageEnd) -> Self {
        Self {
            mode: ReadMode::At(at),
            query: query.behind(end),
        }
    }
}

/// A read that joins its pages, after at least one of them.
#[derive(Debug)]
pub enum Paged {
    /// Everything is read.
    Whole(Answer),
    /// Another page is needed.
    Partial(PartialRead),
}

impl Paged {
    /// Takes the first page of `query`. Most reads have no other, and then nothing is copied.
    #[inline]
    pub fn first(query: &Query, at: Hlc, found: Answer, end: Option<PageEnd>) -> Self {
        match end {
            None => Self::Whole(found),
            Some(end) => Self::Partial(PartialRead {
                request: PageRequest::after(query, at, &end),
                at,
                found,
                is_within_range: end.within.is_some(),
            }),
        }
    }
}

/// The pages of a read so far.
#[derive(Debug)]
pub struct PartialRead {
    request: PageRequest,
    at: Hlc,
    found: Answer,
    /// Whether the next page continues the last range of `found`.
    is_within_range: bool,
}

impl PartialRead {
    /// The page to read next.
    pub fn request(&self) -> &PageRequest {
        &self.request
    }

    /// The snapshot of all pages.
    pub fn at(&self) -> Hlc {
        self.at
    }

    /// Takes the answer to [`PartialRead::request`].
    pub fn on_page(mut self, found: Answer, end: Option<PageEnd>) -> Paged {
        self.found.append(found, self.is_within_range);
        Paged::first(&self.request.query, self.at, self.found, end)
    }
}

/// The position of a read whose caller takes one page after the other. It moves only when a page
/// has come, so a request that fails or is abandoned can simply be made again.
#[derive(Debug)]
pub struct PageCursor {
    /// `None` after the last page.
    request: Option<PageRequest>,
    has_begun: bool,
}

impl PageCursor {
    /// A cursor before the first page of `query`.
    pub fn new(mode: ReadMode, query: Query) -> Self {
        Self {
            request: Some(PageRequest { mode, query }),
            has_begun: false,
        }
    }

    /// The page to read next; `None` after the last one.
    pub fn request(&self) -> Option<&PageRequest> {
        self.request.as_ref()
    }

    /// Whether any page has come.
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Moves past the answer to [`PageCursor::request`].
    ///
    /// # Panics
    ///
    /// There was no request.
    pub fn on_page(&mut self, at: Hlc, end: Option<&PageEnd>) {
        let answered = self.request.take().expect("no page follows the last one");
        self.request = end.map(|end| PageRequest::after(&answered.query, at, end));
        self.has_begun = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::key::{Key, KeyRange, Value};
    use plimsoll_core::query::Scan;
    use plimsoll_core::time::Timestamp;
    use plimsoll_core::transaction::Versioned;

    const AT: Hlc = Hlc::from_bits(9);

    fn row(key: &str) -> Versioned {
        Versioned {
            timestamp: Timestamp::last_at(AT),
            value: Value::new(key.as_bytes()),
        }
    }

    fn answer(keys: &[&str], ranges: &[&[&str]]) -> Answer {
        let entries = |keys: &&[&str]| keys.iter().map(|key| (Key::from(*key), row(key))).collect();
        Answer {
            keys: keys.iter().map(|key| Some(row(key))).collect(),
            ranges: ranges.iter().map(entries).collect(),
        }
    }

    fn scan(start: Key, limit: usize) -> Scan {
        Scan::forward(KeyRange::new(start, "z".into()), limit)
    }

    fn end(keys: usize, ranges: usize, within: Option<(&str, usize)>) -> Option<PageEnd> {
        let within = within.map(|(last, count)| (last.into(), count));
        Some(PageEnd { keys, ranges, within })
    }

    /// Checks that a read asks for these keys and ranges next, at the snapshot of its first page.
    fn asking(read: Paged, keys: &[&str], ranges: &[Scan]) -> PartialRead {
        let Paged::Partial(read) = read else { panic!("{read:?}") };
        let (keys, ranges) = (keys.iter().map(|key| Key::from(*key)).collect(), ranges.to_vec());
        let (mode, query) = (ReadMode::At(AT), Query { keys, ranges });
        assert_eq!((read.request(), read.at()), (&PageRequest { mode, query }, AT));
        read
    }

    #[test]
    fn a_first_page_without_an_end_is_the_whole_answer() {
        let read = Paged::first(&Query::keys(["a".into()]), AT, answer(&["a"], &[]), None);
        assert!(matches!(read, Paged::Whole(found) if found == answer(&["a"], &[])));
    }

    #[test]
    fn pages_that_end_anywhere_join_into_one_answer() {
        let ranges = [scan("m".into(), 3), scan("x".into(), 9)];
        let query = Query {
            keys: vec!["a".into(), "b".into()],
            ranges: ranges.to_vec(),
        };
        // A first page may be empty, and name only the snapshot.
        let read = Paged::first(&query, AT, Answer::default(), end(0, 0, None));
        let read = asking(read, &["a", "b"], &ranges).on_page(answer(&["a"], &[]), end(1, 0, None));
        let read = asking(read, &["b"], &ranges).on_page(answer(&["b"], &[&["m"]]), end(1, 0, Some(("m", 1))));
        let rest = [scan(Key::from("m").next(), 2), ranges[1].clone()];
        let read = asking(read, &[], &rest).on_page(answer(&[], &[&["n", "o"]]), end(0, 1, None));
        let read = asking(read, &[], &ranges[1..]).on_page(answer(&[], &[&["x"]]), None);
        let expected = answer(&["a", "b"], &[&["m", "n", "o"], &["x"]]);
        assert!(matches!(&read, Paged::Whole(found) if *found == expected), "{read:?}");
    }

    #[test]
    fn a_cursor_stays_at_the_snapshot_of_its_first_page_and_ends_with_the_last() {
        let request = |mode, scan| PageRequest {
            mode,
            query: Query::scan(scan),
        };
        let mut cursor = PageCursor::new(ReadMode::Strict, Query::scan(scan("m".into(), 3)));
        assert_eq!(cursor.request(), Some(&request(ReadMode::Strict, scan("m".into(), 3))));
        assert!(!cursor.has_begun());
        cursor.on_page(AT, end(0, 0, Some(("n", 2))).as_ref());
        let rest = request(ReadMode::At(AT), scan(Key::from("n").next(), 1));
        assert_eq!((cursor.request(), cursor.has_begun()), (Some(&rest), true));
        cursor.on_page(AT, None);
        assert_eq!(cursor.request(), None);
    }
}
