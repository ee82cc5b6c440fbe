//! How far the consumers of feeds are behind, for operators. It is read from the states and the
//! markers, so it costs writers nothing and needs no consumer that still runs.

use std::collections::BTreeSet;
use std::time::Duration;

use super::RENEW_AFTER;
use crate::executor::Answer;
use plimsoll_core::feed::keys::{Kind, marker};
use plimsoll_core::feed::{FeedName, FeedState, Tracker, decoded, states_in};
use plimsoll_core::key::KeyRange;
use plimsoll_core::limits::FEED_ABSENCE_MAX;
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Versioned;

/// The markers that are read in each group. They lie in the order of their hashes, so these are a
/// fair sample of the oldest round, and about one in a hundred is older than all of them.
const MARKERS_SAMPLED: usize = 100;
/// Tables, and feeds, in one query. Each of up to 64 groups adds three keys to a feed's part.
const TABLES_IN_QUERY: usize = 1_000;
const FEEDS_IN_QUERY: usize = 8;

/// How a feed stands at a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedLag {
    /// Which feed it is.
    pub name: FeedName,
    /// About how long the oldest change has waited for the consumer; zero if none waits.
    pub lag: Duration,
    /// How much longer it collects changes without a consumer; zero if it must start over already.
    pub lapses_in: Duration,
}

/// The feeds of these tables that have had a consumer within [`FEED_ABSENCE_MAX`], by table and
/// name. `read` answers from the snapshot at `now`.
///
/// # Errors
///
/// The first of `read`.
pub async fn lags<E, F>(tables: BTreeSet<String>, now: Hlc, read: impl Fn(Query) -> F) -> Result<Vec<FeedLag>, E>
where
    F: Future<Output = Result<Answer, E>>,
{
    let mut feeds = Vec::new();
    for tables in Vec::from_iter(tables).chunks(TABLES_IN_QUERY) {
        let found = read(states_query(tables)).await?;
        feeds.extend(consumed(tables, &found, now));
    }
    let mut lags = Vec::new();
    for feeds in feeds.chunks(FEEDS_IN_QUERY) {
        let mut query = Query::default();
        for feed in feeds {
            feed.add_to(&mut query);
        }
        let mut found = read(query).await?;
        for feed in feeds {
            lags.push(feed.take_from(&mut found, now));
        }
    }
    Ok(lags)
}

fn name_of(table: &str, feed: String) -> FeedName {
    let table = table.to_owned();
    FeedName { table, feed }
}

fn states_query(tables: &[String]) -> Query {
    Query::keys(tables.iter().map(|table| name_of(table, String::new()).states_key()))
}

fn consumed(tables: &[String], found: &Answer, now: Hlc) -> Vec<Consumed> {
    let mut feeds = Vec::new();
    for (table, stored) in tables.iter().zip(&found.keys) {
        for (feed, state) in states_in(stored.as_ref().map(|stored| &stored.value)) {
            // Stopping its consumer is how a feed is removed, so it must not be reported for ever.
            if since(state.renewed, now) <= FEED_ABSENCE_MAX {
                let name = name_of(table, feed);
                feeds.push(Consumed { name, state });
            }
        }
    }
    feeds
}

fn since(then: Hlc, now: Hlc) -> Duration {
    Duration::from_millis(now.unix_millis().saturating_sub(then.unix_millis()))
}

struct Consumed {
    name: FeedName,
    state: FeedState,
}

impl Consumed {
    /// Asks for each group's tracker, and its first markers that are not consumed.
    fn add_to(&self, query: &mut Query) {
        for group in 1..=self.state.groups {
            let prefix = self.name.key(Kind::Marker, group);
            let first = self.state.progress.bound_in(group, &prefix);
            let waiting = KeyRange::new(first, marker(&prefix, u64::MAX, 0));
            query.keys.push(self.name.key(Kind::Tracker, group));
            query.ranges.push(Scan::forward(waiting, MARKERS_SAMPLED));
        }
    }

    /// Removes the answer to [`Self::add_to`] from the front of `found`.
    fn take_from(&self, found: &mut Answer, now: Hlc) -> FeedLag {
        let groups = usize::from(self.state.groups);
        let trackers = found.keys.drain(..groups.min(found.keys.len())).flatten();
        let markers = found.ranges.drain(..groups.min(found.ranges.len())).flatten();
        let oldest = markers.map(|(_, marker)| marker.timestamp.hlc).min();
        let has_lapsed = Vec::from_iter(trackers).iter().any(|stored| self.has_lapsed_by(stored));
        let absence = since(self.state.renewed, now);
        let lag = match oldest {
            // The whole table waits.
            _ if has_lapsed || self.state.acknowledged.is_none() => absence,
            // Each write replaces its row's marker, so those of hot rows never age. But a consumer
            // that is overdue with its renewal has certainly been away for that long.
            Some(oldest) => since(oldest, now).max(absence.saturating_sub(RENEW_AFTER)),
            None => Duration::ZERO,
        };
        FeedLag {
            name: self.name.clone(),
            lag,
            lapses_in: match has_lapsed {
                true => Duration::ZERO,
                false => FEED_ABSENCE_MAX.saturating_sub(absence),
            },
        }
    }

    fn has_lapsed_by(&self, stored: &Versioned) -> bool {
        decoded::<Tracker>(&stored.value)
            .is_some_and(|tracker| tracker.has_lapsed && tracker.state.generation == self.state.generation)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use plimsoll_core::feed::{BatchId, Progress, encoded};
    use plimsoll_core::key::{Key, Value};
    use plimsoll_core::time::Timestamp;

    fn minute(number: u64) -> Hlc {
        Hlc::ZERO.plus(Duration::from_secs(60 * number))
    }

    fn written(at: Hlc, value: Value) -> Versioned {
        let timestamp = Timestamp::last_at(at);
        Versioned { timestamp, value }
    }

    /// The minutes of lag and until the lapse, of a feed whose consumer was last seen in minute 0.
    fn minutes_at(now: u64, markers: &[u64]) -> Option<(u64, u64)> {
        let batch = BatchId {
            generation: 7,
            position: 1,
            snapshot: minute(0),
        };
        let state = FeedState {
            generation: 7,
            groups: 1,
            acknowledged: Some(batch),
            progress: Progress::start_of(0),
            renewed: minute(0),
        };
        let states = encoded(&BTreeMap::from([("f".to_owned(), state)]));
        let marked = |at: &u64| (Key::default(), written(minute(*at), Value::default()));
        let mut found = Answer {
            keys: vec![Some(written(minute(0), states))],
            ranges: vec![markers.iter().map(marked).collect()],
        };
        let feed = consumed(&["t".to_owned()], &found, minute(now)).pop()?;
        found.keys = vec![None];
        let FeedLag { lag, lapses_in, .. } = feed.take_from(&mut found, minute(now));
        Some((lag.as_secs() / 60, lapses_in.as_secs() / 60))
    }

    #[test]
    fn a_feed_lags_only_while_changes_wait_and_is_forgotten_with_its_consumer() {
        let week = FEED_ABSENCE_MAX.as_secs() / 60;
        assert_eq!(minutes_at(500, &[]), Some((0, week - 500)));
        assert_eq!(minutes_at(50, &[49, 45]), Some((5, week - 50)), "after a quiet time");
        assert_eq!(minutes_at(500, &[500]), Some((440, week - 500)), "a hot row");
        assert_eq!(minutes_at(week + 1, &[1]), None);
    }
}
