//! The requests of a node that catches up from one peer's log on disk.
//!
//! A log is not relayed: it yields one piece for each request. So the node asks for the next piece
//! of a stream as soon as the last has come. It keeps to one peer, the source, because only that
//! one retains its log for the node. See `docs/internals/protocol.md#catching-up`.
//!
//! This machine has no timer. `catchup` says when a stream is overdue, as it does for any stream,
//! and this machine says what becomes of that request.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::{Hlc, Monotonic};

/// The time allowed for a read of the source's disk, beyond what the network and the last pieces
/// explain. It is long, because each repeated request costs the source another read.
const DISK_TIMEOUT: Duration = Duration::from_millis(300);

/// After so many unanswered requests, a source is given up if it is down or has never answered.
const TIMEOUTS_MIN: u32 = 2;

/// After so many, a source is given up although it is up.
const TIMEOUTS_MAX: u32 = 8;

/// The stream of one coordinator in one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StreamId {
    pub(crate) epoch: Epoch,
    pub(crate) coordinator: NodeId,
}

/// The streams that are fetched from the source.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replay {
    source: NodeId,
    /// A decaying maximum of the time that answers have taken; `None` until the first.
    latency: Option<Duration>,
    streams: BTreeMap<StreamId, Request>,
}

/// The request for the next piece of one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    /// It leaves as soon as there is capacity for the piece.
    Due,
    Sent(Sent),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sent {
    after: Hlc,
    at: Monotonic,
    /// How many requests before it went unanswered.
    timeouts: u32,
}

/// What is known of the source when a stream is overdue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SourceHealth {
    /// Whether it is heard, and still holds the group.
    pub(crate) is_up: bool,
    /// How long a message takes from there.
    pub(crate) one_way: Duration,
}

/// What to do about a stream that is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// The stream is not fetched from the source, so ask any holder.
    AskHolder,
    /// The answer of the source may still come.
    Wait,
    AskSource,
    /// End the replay, and ask any holder.
    SourceLost,
}

impl Replay {
    pub(crate) fn new(source: NodeId) -> Self {
        Self {
            source,
            latency: None,
            streams: BTreeMap::new(),
        }
    }

    pub(crate) fn source(&self) -> NodeId {
        self.source
    }

    /// Whether any stream is still fetched from the source.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.streams.is_empty()
    }

    pub(crate) fn has_been_answered(&self) -> bool {
        self.latency.is_some()
    }

    /// Fetches a stream from the source from now on, unless that is so already.
    pub(crate) fn add(&mut self, stream: StreamId) {
        self.streams.entry(stream).or_insert(Request::Due);
    }

    /// Notes that the source has answered a request for the records after `after`.
    pub(crate) fn on_answer(&mut self, stream: StreamId, after: Hlc, now: Monotonic) {
        let request = self.streams.entry(stream).or_insert(Request::Due);
        let Request::Sent(sent) = *request else { return };
        if sent.after != after {
            // A request that was repeated is answered twice. If both answers led to a request,
            // every later piece would be read and sent twice.
            return;
        }
        let decayed = self.latency.unwrap_or_default() * 7 / 8;
        self.latency = Some(now.since(sent.at).max(decayed));
        *request = Request::Due;
    }

    /// Notes that the source was asked for the records after `after`.
    pub(crate) fn on_asked(&mut self, stream: StreamId, after: Hlc, now: Monotonic) {
        let request = self.streams.get_mut(&stream).expect("only added streams are asked for");
        let timeouts = match *request {
            Request::Due => 0,
            Request::Sent(sent) => sent.timeouts,
        };
        *request = Request::Sent(Sent {
            after,
            at: now,
            timeouts,
        });
    }

    /// The streams whose next piece has not been asked for.
    pub(crate) fn due(&self) -> Vec<StreamId> {
        let due = self.streams.iter().filter(|(_, request)| **request == Request::Due);
        due.map(|(stream, _)| *stream).collect()
    }

    /// Forgets the streams that need the log no more. `received` says how far a stream is held, or
    /// `None` if it is complete.
    pub(crate) fn forget_caught_up(&mut self, received: impl Fn(StreamId) -> Option<Hlc>) {
        self.streams
            .retain(|stream, request| match (received(*stream), request) {
                (None, _) => false,
                (Some(_), Request::Due) => true,
                // A piece of the log would have made the next request due. So an ordinary append
                // has extended the stream, and its sender has the rest in memory.
                (Some(received), Request::Sent(sent)) => received == sent.after,
            });
    }

    /// Decides about a stream that is overdue. `has_capacity` says whether this node takes records
    /// of it now.
    pub(crate) fn on_overdue(
        &mut self,
        stream: StreamId,
        has_capacity: bool,
        source: SourceHealth,
        now: Monotonic,
    ) -> Overdue {
        let sent = match self.streams.get_mut(&stream) {
            None => return Overdue::AskHolder,
            // The request takes no records, but shows when the source's log has dropped them.
            Some(Request::Due) => return Overdue::AskSource,
            Some(Request::Sent(sent)) => sent,
        };
        let timeout = DISK_TIMEOUT + 4 * source.one_way + 2 * self.latency.unwrap_or_default();
        if now.since(sent.at) < timeout {
            return Overdue::Wait;
        }
        if source.is_up && !has_capacity {
            // The source may have answered from memory, with records that this node had to drop.
            return Overdue::AskSource;
        }
        sent.timeouts += 1;
        let timeouts_max = if source.is_up && self.latency.is_some() {
            TIMEOUTS_MAX
        } else {
            TIMEOUTS_MIN
        };
        if sent.timeouts >= timeouts_max {
            Overdue::SourceLost
        } else {
            Overdue::AskSource
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;

    const STREAM: StreamId = StreamId {
        epoch: Epoch::FIRST,
        coordinator: NodeId::new(1),
    };

    fn ms(ms: u64) -> Monotonic {
        Monotonic(ms * 1000)
    }

    /// The source has answered once, and was asked for the records after 20 at time 0.
    fn waiting() -> Replay {
        let mut replay = Replay::new(node(2));
        replay.add(STREAM);
        replay.on_asked(STREAM, hlc(10), ms(0));
        replay.on_answer(STREAM, hlc(10), ms(0));
        assert_eq!(replay.due(), [STREAM]);
        replay.on_asked(STREAM, hlc(20), ms(0));
        replay
    }

    /// How many requests go unanswered before the source is given up.
    fn timeouts_until_lost(is_up: bool, has_capacity: bool) -> Option<u64> {
        let mut replay = waiting();
        let one_way = Duration::ZERO;
        let source = SourceHealth { is_up, one_way };
        (1..50).find(|count| {
            let now = ms(300 * count);
            let early = replay.on_overdue(STREAM, has_capacity, source, Monotonic(now.0 - 1));
            assert_eq!(early, Overdue::Wait);
            let overdue = replay.on_overdue(STREAM, has_capacity, source, now);
            replay.on_asked(STREAM, hlc(20), now);
            overdue == Overdue::SourceLost
        })
    }

    #[test]
    fn a_second_copy_of_a_piece_leads_to_no_request() {
        let mut replay = waiting();
        replay.on_answer(STREAM, hlc(10), ms(1));
        assert_eq!(replay.due(), []);
    }

    #[test]
    fn a_source_that_is_down_is_given_up_sooner_than_a_slow_one() {
        assert_eq!(timeouts_until_lost(false, true), Some(2));
        assert_eq!(timeouts_until_lost(true, true), Some(8));
    }

    #[test]
    fn a_node_without_capacity_gives_up_only_a_source_that_is_down() {
        assert_eq!(timeouts_until_lost(true, false), None);
        assert_eq!(timeouts_until_lost(false, false), Some(2));
    }

    #[test]
    fn a_stream_that_an_ordinary_append_extends_needs_the_log_no_more() {
        let mut replay = waiting();
        replay.forget_caught_up(|_| Some(hlc(20)));
        assert!(replay.is_under_way());
        replay.forget_caught_up(|_| Some(hlc(21)));
        assert!(!replay.is_under_way());
    }
}
