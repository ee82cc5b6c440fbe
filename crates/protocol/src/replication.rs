//! The sending of one coordinator's own stream to one peer.
//!
//! This is the sending half of replication: what was sent to the peer, what the peer has
//! acknowledged, and when to send again from the acknowledged position. A record is sent once. It
//! is sent again only after a time-out, or when the peer asks. Every frame carries a promise in any
//! case. A promise joins on to the last *record*, so a lost promise costs nothing.

use std::time::Duration;

use super::config::Profile;
use super::delay::Delay;
use super::message::Append;
use super::stream::Stream;
use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_core::time::{Hlc, Monotonic};

/// What one peer was sent of this node's own stream, and what it has acknowledged.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replication {
    /// The peer durably holds everything at or below it.
    acknowledged: Hlc,
    /// All records at or below it were sent, though some may be lost. It is the last record sent,
    /// or the position from which records are sent again.
    sent: Hlc,
    /// The highest record ever sent. Records at or below it are sent again, and give no sample of
    /// the delay.
    first_sent: Hlc,
    /// The measured delay to the peer and back.
    delay: Delay,
    /// When to send again what is not acknowledged; [`Monotonic::NEVER`] if everything sent is
    /// acknowledged.
    retransmit_at: Monotonic,
    /// How many times in a row sending again has brought no acknowledgement.
    retransmissions: u32,
    /// How much longer the data under way may take because of its size.
    large_takes: Duration,
}

/// Any link carries this much in one round trip.
const SMALL_BYTES: usize = 64 << 10;

/// How long each further byte may take at most. A slower link carries less than nodes need. Another
/// copy would only delay the first one.
const TIME_PER_BYTE: Duration = Duration::from_micros(2);

impl Replication {
    /// The state before anything was sent of a stream that begins above `start`.
    pub(crate) fn new(start: Hlc) -> Self {
        Self {
            acknowledged: start,
            sent: start,
            first_sent: start,
            delay: Delay::default(),
            retransmit_at: Monotonic::NEVER,
            retransmissions: 0,
            large_takes: Duration::ZERO,
        }
    }

    /// The measured delay to the peer and back.
    pub(crate) fn delay(&self) -> &Delay {
        &self.delay
    }

    /// How long the next acknowledgement is expected to take; `None` if that is not known, or if
    /// the peer does not answer.
    pub(crate) fn expected(&self, now: Monotonic) -> Option<Duration> {
        self.delay.expected(now).filter(|_| self.retransmissions == 0)
    }

    /// When [`Replication::on_time`] will next have something to do.
    pub(crate) fn retransmit_at(&self) -> Monotonic {
        self.retransmit_at
    }

    /// Whether there are records up to `last_record` that were not sent yet.
    pub(crate) fn has_more(&self, last_record: Hlc) -> bool {
        last_record > self.sent
    }

    /// Whether further records wait until the peer has acknowledged those that it was sent.
    pub(crate) fn is_window_full(&self, own: &Stream) -> bool {
        own.is_window_full(self.acknowledged, self.sent)
    }

    /// Passes over records that the peer holds although they were not sent: they came from a third
    /// node, or within a snapshot.
    pub(crate) fn skip_acknowledged(&mut self, own: &Stream) {
        if own.is_longer_than_window() {
            self.sent = self.sent.max(self.acknowledged.min(own.last_record()));
            self.first_sent = self.first_sent.max(self.sent);
        }
    }

    /// Notes that the peer's row acknowledges this node's own stream up to `position`.
    pub(crate) fn on_acknowledged(&mut self, position: Hlc, now: Monotonic, profile: &Profile) {
        self.delay.on_acknowledged(position, now);
        if position <= self.acknowledged {
            return;
        }
        self.acknowledged = position;
        self.retransmissions = 0;
        if self.acknowledged >= self.sent {
            self.retransmit_at = Monotonic::NEVER;
        } else {
            self.retransmit_at = now.plus(self.retransmit_after(profile));
        }
    }

    /// Notes that the peer asks for the stream above `after`, because it did not receive what was
    /// sent.
    pub(crate) fn on_asked(&mut self, after: Hlc) {
        // It has everything that it has acknowledged since it asked.
        let after = after.max(self.acknowledged);
        if after < self.sent {
            self.sent = after;
            self.delay.on_sent_again();
        }
    }

    /// Returns whether it is time to send again, from the acknowledged position.
    pub(crate) fn on_time(&mut self, now: Monotonic, profile: &Profile) -> bool {
        if now < self.retransmit_at {
            return false;
        }
        self.retransmissions += 1;
        self.retransmit_at = now.plus(self.retransmit_after(profile));
        self.on_asked(self.acknowledged);
        true
    }

    /// The next piece of this node's own stream for the peer: the records that were not sent yet,
    /// or a promise.
    pub(crate) fn next_append(&mut self, own: &Stream, now: Monotonic, profile: &Profile) -> Append {
        // A request only ever moves the cursor back, so no peer can make it pass over a record.
        assert!(
            self.sent <= self.first_sent,
            "I-1: {} counts as sent, but nothing above {} was",
            self.sent,
            self.first_sent
        );
        let append = own.piece(self.sent, APPEND_BYTES_MAX);
        if let Some(last) = append.records.last() {
            assert!(
                last.hlc > self.sent,
                "the record at {} is sent again unasked, after {}",
                last.hlc,
                self.sent
            );
            self.sent = last.hlc;
            let large_bytes = own.bytes_above(self.acknowledged).saturating_sub(SMALL_BYTES);
            self.large_takes = TIME_PER_BYTE * large_bytes as u32;
            if last.hlc > self.first_sent {
                self.first_sent = last.hlc;
                self.delay.on_sent(last.hlc, now);
            }
            if self.retransmit_at == Monotonic::NEVER {
                self.retransmit_at = now.plus(self.retransmit_after(profile));
            }
        }
        append
    }

    fn retransmit_after(&self, profile: &Profile) -> Duration {
        let patience = self.delay.patience(profile.active_tick * 4).max(profile.retransmit_min);
        profile.wait_after(patience, self.retransmissions) + self.large_takes
    }
}

#[cfg(test)]
mod tests {
    use super::super::SyncMark;
    use super::super::testing::{hlc, node, record};
    use super::*;
    use plimsoll_core::id::Epoch;

    fn ms(ms: u64) -> Monotonic {
        Monotonic(ms * 1000)
    }

    fn own(records: &[u64], upto: u64) -> Stream {
        let mut stream = Stream::new(Epoch::FIRST, node(1), Hlc::ZERO);
        let records: Vec<_> = records.iter().map(|place| record(*place)).collect();
        stream.extend(&records, hlc(upto), SyncMark(1));
        stream
    }

    #[test]
    fn records_are_sent_once_and_promises_join_on_to_the_last_record() {
        let (mut replication, profile) = (Replication::new(Hlc::ZERO), Profile::wan());
        let first = replication.next_append(&own(&[2, 4], 5), ms(0), &profile);
        assert_eq!((first.prev, first.upto, first.records.len()), (hlc(0), hlc(5), 2));
        let promise = replication.next_append(&own(&[2, 4], 9), ms(5), &profile);
        assert_eq!((promise.prev, promise.upto, promise.records.len()), (hlc(4), hlc(9), 0));
    }

    #[test]
    fn what_is_not_acknowledged_is_sent_again_from_the_acknowledged_position_and_backs_off() {
        let (mut replication, profile) = (Replication::new(Hlc::ZERO), Profile::wan());
        let stream = own(&[2, 4, 6], 7);
        replication.next_append(&stream, ms(0), &profile);
        replication.on_acknowledged(hlc(3), ms(100), &profile);
        let first_wait = replication.retransmit_at();
        assert!(!replication.on_time(ms(101), &profile));
        assert!(replication.on_time(first_wait, &profile));
        let again = replication.next_append(&stream, first_wait, &profile);
        assert_eq!((again.prev, again.records.len()), (hlc(2), 2));
        let second_wait = replication.retransmit_at();
        assert!(second_wait.since(first_wait) > first_wait.since(ms(100)));
        replication.on_acknowledged(hlc(7), second_wait, &profile);
        assert_eq!(replication.retransmit_at(), Monotonic::NEVER);
    }

    #[test]
    fn a_peer_that_asks_is_sent_what_it_lacks_at_once() {
        let (mut replication, profile) = (Replication::new(Hlc::ZERO), Profile::wan());
        let stream = own(&[2, 4, 6], 7);
        replication.next_append(&stream, ms(0), &profile);
        assert!(!replication.has_more(hlc(6)));
        replication.on_asked(hlc(4));
        assert!(replication.has_more(hlc(6)));
        let again = replication.next_append(&stream, ms(20), &profile);
        assert_eq!((again.prev, again.records.len()), (hlc(4), 1));
        replication.on_acknowledged(hlc(7), ms(900), &profile);
        assert_eq!(
            *replication.delay(),
            Delay::default(),
            "an answer to either sending times neither"
        );
    }

    #[test]
    fn a_request_that_comes_late_is_not_answered_with_what_was_acknowledged_since() {
        let (mut replication, profile) = (Replication::new(Hlc::ZERO), Profile::wan());
        let stream = own(&[2, 4, 6], 7);
        replication.next_append(&stream, ms(0), &profile);
        replication.on_acknowledged(hlc(5), ms(100), &profile);
        replication.on_asked(hlc(0));
        let again = replication.next_append(&stream, ms(120), &profile);
        assert_eq!((again.prev, again.records.len()), (hlc(4), 1));
    }
}
