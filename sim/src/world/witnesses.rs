//! Quorum reads: strict reads of the clients take that path, and no majority may testify to less
//! than a client has seen.

use std::collections::BTreeMap;

use plimsoll::protocol::ReadMode;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::internal::reads::{Present, Testimony};

use super::World;
use super::outcome::Rule;
use crate::port::{Clients, RequestBody, ResponseBody};

impl<C: Clients> World<C> {
    /// The least that a majority would testify to now, whether a client can reach it or not.
    fn least_present(&self, by: fn(&Present) -> Hlc) -> Option<Present> {
        let (mut all, mut views) = (
            Vec::from_iter(self.hosts.iter().filter_map(|host| host.testimony(&self.outside))),
            BTreeMap::<u64, Vec<Testimony>>::new(),
        );
        all.sort_by_key(|testimony| by(&testimony.present));
        for testimony in all {
            let view = views.entry(testimony.view).or_default();
            if view.iter().all(|other| other.node != testimony.node) {
                view.push(testimony);
            }
        }
        views
            .into_values()
            .filter_map(|view| Present::of(view.into_iter()))
            .min_by_key(by)
    }

    /// Lets the replica answer a strict read from any snapshot that a handle would admit.
    pub(super) fn read_by_testimony(&mut self, node: usize, request: &mut RequestBody) {
        if let (
            Some(_),
            RequestBody::Read {
                mode: mode @ ReadMode::Strict,
                ..
            },
        ) = (&self.subscriber, request)
            && let Some(present) = self.least_present(|present| present.records)
            && self.hosts[node].is_counted_on()
            && self.hosts[node].evaluated() >= Some(present.records)
        {
            *mode = ReadMode::After(Timestamp::last_at(present.records));
            *self.outside.faults.entry("quorum-read").or_default() += 1;
        }
    }

    pub(super) fn check_testimonies(&mut self, response: &ResponseBody) {
        let (record, snapshot) = match response {
            _ if self.subscriber.is_none() => return,
            ResponseBody::Settled(settlement) => (settlement.effective.hlc, settlement.effective.hlc),
            ResponseBody::Rows { at, answer } => (
                answer
                    .keys
                    .iter()
                    .flatten()
                    .map(|found| found.timestamp.hlc)
                    .max()
                    .unwrap_or_default(),
                *at,
            ),
            _ => return,
        };
        let stale = self
            .least_present(|present| present.records)
            .filter(|present| present.records < record);
        if let Some(stale) = stale.or(self
            .least_present(|present| present.horizon)
            .filter(|present| present.horizon < snapshot))
        {
            self.hosts[0].breach(
                Rule::Invariant,
                format!(
                    "I-11: a majority testifies to {stale:?} after a client has seen the record {record} at {snapshot}"
                ),
            );
        }
    }
}
