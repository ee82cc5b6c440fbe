//! The memory of a client's live queries: their last results, and what identifies them.
//!
//! A result can be computed again, so the oldest ones are dropped when all take too much. Only its
//! fingerprint stays, which tells whether a subscriber has seen it. Arguments cannot be dropped,
//! so new queries are refused when those take too much.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use plimsoll_core::codec::plain_value;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::query::Queried;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Abort;
use plimsoll_protocol::Refusal;

/// About what the tables of a handle take for a query without arguments and reads.
const QUERY_BYTES: usize = 512;

/// The results of live queries, by their numbers.
#[derive(Debug, Default)]
pub struct LiveResults {
    queries: BTreeMap<u64, Entry>,
    queries_bytes: usize,
    /// The results that are kept, the oldest first, with their sizes.
    kept: BTreeMap<u64, (Result<Value, Abort>, usize)>,
    kept_bytes: usize,
    last_result: u64,
}

#[derive(Debug)]
struct Entry {
    arguments_bytes: usize,
    latest: Option<Latest>,
}

#[derive(Clone, Copy, Debug)]
struct Latest {
    at: Hlc,
    fingerprint: Fingerprint,
    /// Its key in `kept`.
    number: u64,
}

/// Tells different results apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(u128);

/// What there is for a subscriber.
#[derive(Debug, PartialEq, Eq)]
pub enum Update {
    /// A result that it has not seen, at this snapshot.
    New(Hlc, Fingerprint, Result<Value, Abort>),
    /// That result was dropped, so the query must run again at or after this snapshot.
    Dropped(Hlc),
}

impl LiveResults {
    /// Adds a query.
    ///
    /// # Errors
    ///
    /// All queries would take more than `limit` bytes, not counting their results and reads.
    pub fn add(&mut self, id: u64, arguments: &Value, limit: usize) -> Result<(), Refusal> {
        let arguments_bytes = QUERY_BYTES + arguments.as_bytes().len();
        if self.queries_bytes + arguments_bytes > limit {
            let what = "bytes of live queries for the memory budget".to_owned();
            return Err(Refusal::Overloaded { what, limit });
        }
        self.queries_bytes += arguments_bytes;
        let entry = Entry {
            arguments_bytes,
            latest: None,
        };
        assert!(self.queries.insert(id, entry).is_none(), "a query is added once");
        Ok(())
    }

    /// Ends a query.
    pub fn remove(&mut self, id: u64) {
        let entry = self.queries.remove(&id).expect("the query was added");
        self.queries_bytes -= entry.arguments_bytes;
        self.drop_result(entry.latest);
    }

    /// Replaces the result of a query, and drops older ones until all take at most `limit` bytes.
    pub fn store(&mut self, id: u64, Queried { result, basis }: Queried, limit: usize) {
        let (bytes, seed) = match &result {
            Ok(output) => (output.clone(), 0),
            Err(abort) => (plain_value(abort), 1),
        };
        self.last_result += 1;
        let latest = Latest {
            at: basis.at,
            fingerprint: Fingerprint(xxh3_128_with_seed(bytes.as_bytes(), seed)),
            number: self.last_result,
        };
        let entry = self.queries.get_mut(&id).expect("the query was added");
        let before = entry.latest.replace(latest);
        self.drop_result(before);
        let bytes = bytes.as_bytes().len();
        while self.kept_bytes + bytes > limit
            && let Some((_, (_, freed))) = self.kept.pop_first()
        {
            self.kept_bytes -= freed;
        }
        self.kept_bytes += bytes;
        self.kept.insert(latest.number, (result, bytes));
    }

    /// What there is for a subscriber whose last result was `seen`.
    pub fn update(&self, id: u64, seen: Option<Fingerprint>) -> Option<Update> {
        let latest = self.queries[&id].latest;
        let latest = latest.filter(|latest| Some(latest.fingerprint) != seen)?;
        Some(match self.kept.get(&latest.number) {
            Some((result, _)) => Update::New(latest.at, latest.fingerprint, result.clone()),
            None => Update::Dropped(latest.at),
        })
    }

    fn drop_result(&mut self, latest: Option<Latest>) {
        let dropped = latest.and_then(|latest| self.kept.remove(&latest.number));
        self.kept_bytes -= dropped.map_or(0, |(_, bytes)| bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::thunk::query::Basis;
    use plimsoll_core::transaction::Footprint;

    fn run(at: u64, output: &[u8]) -> Queried {
        let basis = Basis {
            at: Hlc::from_bits(at),
            read: Footprint::new().read("a"),
            until: Hlc::MAX,
            build: None,
        };
        let result = Ok(Value::new(output));
        Queried { result, basis }
    }

    #[test]
    fn a_dropped_result_is_computed_again_only_for_those_who_have_not_seen_it() {
        let mut results = LiveResults::default();
        (1..=3).for_each(|id| results.add(id, &Value::default(), usize::MAX).unwrap());
        results.store(1, run(1, &[1; 100]), 250);
        let Some(Update::New(_, seen, _)) = results.update(1, None) else {
            panic!("there is room for it")
        };
        (2..=3).for_each(|id| results.store(id, run(id, &[2; 100]), 250));
        assert_eq!(results.kept_bytes, 200);
        assert_eq!(results.update(1, Some(seen)), None);
        assert_eq!(results.update(1, None), Some(Update::Dropped(Hlc::from_bits(1))));
        results.store(1, run(4, &[1; 100]), 250);
        assert_eq!(results.update(1, Some(seen)), None, "it is the same");
        assert!(matches!(results.update(1, None), Some(Update::New(..))));
        (1..=3).for_each(|id| results.remove(id));
        assert_eq!((results.kept_bytes, results.queries_bytes), (0, 0));
    }

    #[test]
    fn a_query_is_refused_while_the_arguments_of_all_take_too_much() {
        let (mut results, arguments) = (LiveResults::default(), Value::new([0; 4_000]));
        (1..=2).for_each(|id| results.add(id, &arguments, 10_000).unwrap());
        let refusal = results.add(3, &arguments, 10_000).unwrap_err();
        assert!(refusal.to_string().contains("the limit is 10000"), "{refusal}");
        results.remove(1);
        results.add(3, &arguments, 10_000).unwrap();
    }
}
