//! What other groups have given for the last records that a replica has run, so that it can run one
//! of them again for a capture without asking them.

use std::collections::VecDeque;

use crate::executor::Exchange;
use plimsoll_core::limits::VERSION_RETENTION;
use plimsoll_core::time::Timestamp;

/// Roughly in the order of their timestamps, since a record may end before its turn.
#[derive(Debug, Default)]
pub(super) struct Exchanges {
    /// Each with its weight.
    kept: VecDeque<(Exchange, usize)>,
    bytes: usize,
}

impl Exchanges {
    pub(super) fn keep(&mut self, exchange: Exchange, bytes_max: usize) {
        let oldest = exchange.at.hlc.minus(VERSION_RETENTION);
        let weight = exchange.weight();
        if weight > bytes_max {
            return;
        }
        self.bytes += weight;
        self.kept.push_back((exchange, weight));
        while let Some((first, weight)) = self.kept.front()
            && (self.bytes > bytes_max || first.at.hlc < oldest)
        {
            self.bytes -= weight;
            self.kept.pop_front();
        }
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Exchange> {
        self.kept.iter().map(|(exchange, _)| exchange)
    }

    pub(super) fn find(&self, at: Timestamp) -> Option<&Exchange> {
        self.iter().rev().find(|exchange| exchange.at == at)
    }
}
