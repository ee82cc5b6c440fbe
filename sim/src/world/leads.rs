//! Checks that a node's standing lead is no longer than its commits take. Otherwise a timestamp would
//! lie after its answer, and a row could be seen to expire early.

use std::collections::BTreeMap;

use super::World;
use super::outcome::Rule;
use crate::port::{ClientRequest, ClientResponse, Clients, RequestBody, ResponseBody};

/// For this long after a fault, a route may have become shorter than the lead assumes.
const FOLLOWS_US: u64 = 6_000_000;

/// For each submission at a node with a lead: that node, and the time of its timestamp.
pub(super) type Leading = BTreeMap<u64, (usize, u64)>;

impl<C: Clients> World<C> {
    pub(super) fn note_lead(&mut self, time_us: u64, node: usize, request: &ClientRequest) {
        let lead_us = self.hosts[node].lead_us();
        if lead_us > 0 && matches!(request.body, RequestBody::Submit { .. }) {
            self.leading.insert(request.call, (node, time_us + lead_us));
            if self.stalls.is_strict {
                self.count("call-with-lead");
            }
        }
    }

    pub(super) fn check_lead(&mut self, time_us: u64, response: &ClientResponse) {
        let (Some((node, stamped_us)), ResponseBody::Settled(settlement)) =
            (self.leading.remove(&response.call), &response.body)
        else {
            return;
        };
        let is_own = settlement.record.node == self.hosts[node].id() && self.outside.planted.is_none();
        if is_own && time_us < stamped_us && self.stalls.has_been_calm(time_us, FOLLOWS_US) {
            let what = format!("has answered {} us before its lead had passed", stamped_us - time_us);
            self.hosts[node].breach(Rule::Conduct, what);
        }
    }
}
