//! Checks what quorum reads rest on: no majority may testify to less than a client has seen.

use std::collections::BTreeMap;

use plimsoll::time::Hlc;
use plimsoll_protocol::node::witness::{Present, Testimony};

use super::World;
use super::outcome::Rule;
use crate::port::{Clients, ResponseBody};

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
