//! What leaves this node: which nodes it talks to, when, and what a frame contains.
//!
//! This module applies the rules of `docs/internals/protocol.md#cadence`. It routes between
//! `pacing`, which says when a frame may go, and the machines that have something to send. This
//! node sends to peers of the epoch all the time. It sends to guests only for a while after it last
//! heard them. Guests are learners, former members, and nodes that are refused.

use std::time::Duration;

use super::super::message::{Message, Serial};
use super::super::pacing::{GROUPS_ROUND_RECORDS_MAX, ROUND_RECORDS_MAX};
use super::super::{Bug, Effect};
use super::period::Period;
use super::{GroupState, Process};
use plimsoll_core::id::NodeId;
use plimsoll_core::limits::GUESTS_MAX;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Now};

/// For how long after the last transaction a node without peers still makes promises by itself. By
/// then it has collected what that transaction replaced or deleted, and has removed it from the
/// disk.
const TIDIED_FOR: Duration = Duration::from_secs(300);

/// How often it makes them.
pub(super) const TIDIED_EVERY: Duration = Duration::from_secs(5);

impl GroupState {
    /// Puts a message into the next frame to `peer`, which leaves soon.
    pub(super) fn say(&mut self, peer: NodeId, message: Message) {
        if peer != self.config.id && !self.links.schedule.contains(peer) {
            if !self.may_be_guest(peer) {
                return;
            }
            self.welcome(peer, self.last_step);
        }
        self.links.outbox.push((peer, message));
        self.links.schedule.hurry(peer);
    }

    /// With groups, only the root group takes guests, and only if its members can change.
    fn may_be_guest(&self, node: NodeId) -> bool {
        !self.has_groups || self.membership().placement.seating().is_some() && !self.links.peers.contains(&node)
    }

    /// Talks for a while to a node that is no peer of the epoch.
    pub(super) fn welcome(&mut self, guest: NodeId, now: Monotonic) {
        if !self.may_be_guest(guest) || self.links.guests.len() >= GUESTS_MAX && !self.links.guests.contains_key(&guest)
        {
            return;
        }
        self.links.guests.insert(guest, now.plus(self.config.profile.relay_for));
        self.links.schedule.add(guest);
    }

    /// Removes the guests that were not heard for a while.
    pub(super) fn see_off(&mut self, process: &mut Process, now: Monotonic) {
        let mut is_any = false;
        for (guest, _) in self.links.guests.extract_if(.., |_, until| *until <= now) {
            self.links.schedule.remove(guest);
            self.links.outbox.retain(|(to, _)| *to != guest);
            is_any = true;
        }
        if is_any {
            self.forget_declarations(process);
        }
    }

    /// Notes that there is traffic, or that a request waits, so every peer should hear of it soon.
    pub(super) fn stay_active(&mut self, process: &mut Process, now: Monotonic) {
        self.on_news(now);
        process.pacing.stay_active(now, &self.config.profile);
    }

    /// Notes that this node runs, and by how much later than planned.
    pub(crate) fn note_step(&mut self, process: &mut Process, now: Monotonic) {
        self.be_patient_with_sleepers(process, now);
        let before = std::mem::replace(&mut self.last_step, now);
        if !self.leads() {
            // After a restart, the process knows only the epoch start of the root group.
            process.clock.begin_epoch(self.epochs.epoch_start());
            process.started = process.started.max(self.epochs.epoch_start());
            return;
        }
        let profile = &self.config.profile;
        let late = process.pacing.late(before, now, profile);
        let active_since = process.pacing.active_since(now, profile);
        // This node alone may be catching up with what happened long ago. The others are idle then.
        let active_since = active_since.filter(|_| {
            let furthest = match self.logs_records() {
                true => self.epochs.period.furthest(),
                false => self.watermark(),
            };
            let is_recent = |at: Hlc| at.plus(profile.active_for) >= furthest;
            is_recent(self.epochs.period.watermark().matrix().wanted()) || is_recent(self.epochs.period.last_record())
        });
        let succession = &mut self.epochs.succession;
        succession.on_step(&mut process.liveness, late, active_since, now, profile);
    }

    /// Makes this node tolerate longer silences while other nodes may sleep, because there is no
    /// traffic. When traffic comes, every node counts as heard just now.
    fn be_patient_with_sleepers(&mut self, process: &mut Process, now: Monotonic) {
        let is_patient = self.config.profile.suspect_after > self.profile.suspect_after;
        match process.pacing.may_others_sleep(now, &self.profile) {
            true if !is_patient => self.config.profile = self.profile.while_others_sleep(),
            false if is_patient => {
                self.config.profile = self.profile.clone();
                self.epochs.succession.forgive_silence(&mut process.liveness, now);
            }
            _ => {}
        }
    }

    /// Notes how far the streams of coordinators reach. This is a sign of life, unless the others
    /// passed that position long ago. A coordinator that stays so far behind holds back the
    /// watermark like one that makes no promises.
    pub(super) fn note_moved(
        &mut self,
        process: &mut Process,
        positions: &[(NodeId, Hlc)],
        carried: Duration,
        now: Now,
    ) {
        let behind_max = self.config.profile.suspect_after + self.config.profile.clock_offset_max;
        let lowest = self.epochs.period.furthest().minus(behind_max);
        for (coordinator, position) in positions {
            if *position >= lowest {
                let succession = &mut self.epochs.succession;
                succession.on_moved(&mut process.liveness, *coordinator, *position, carried, now.monotonic);
            }
        }
    }

    /// How long a message of `peer` is on its way, as far as that was measured.
    pub(crate) fn one_way(&self, process: &Process, peer: NodeId) -> Duration {
        process
            .time
            .one_way(peer)
            .unwrap_or_else(|| self.epochs.period.one_way(peer))
    }

    /// Sends the row soon, if a request waits for positions that have risen from `left` to
    /// `reached`.
    pub(super) fn acknowledge(&mut self, left: Hlc, reached: Hlc) {
        let wanted = self.epochs.period.watermark().matrix().wanted();
        if left < wanted {
            self.on_news(self.last_step);
            let wanted_by = wanted_by(&self.epochs.period, wanted, self.do_rows_say_who_waits());
            // A row names only the last bound that is waited for. There may be earlier ones.
            self.links.schedule.tick_where(|peer| left < wanted_by(peer));
            let schedule = &mut self.links.schedule;
            schedule.hurry_where(|peer| (left.next()..=reached).contains(&wanted_by(peer)));
        }
    }

    /// Hurries the next promise to the nodes that need it. If two members are a majority, this one
    /// and the one that waits are enough. Otherwise other members have to acknowledge it.
    fn hurry_promise(&mut self, promised: Hlc) {
        let (matrix, membership) = (self.epochs.period.watermark().matrix(), self.epochs.period.membership());
        let is_other_member = |node: NodeId| node != self.config.id && membership.is_member(node);
        let are_two_enough = majority(membership.members.len()) <= 2
            && membership.is_member(self.config.id)
            && matrix
                .rows()
                .all(|row| row.wanted <= promised || is_other_member(row.node));
        let wanted_by = wanted_by(&self.epochs.period, matrix.wanted(), self.do_rows_say_who_waits());
        let schedule = &mut self.links.schedule;
        schedule.hurry_where(|peer| !are_two_enough || promised < wanted_by(peer));
    }

    /// Whether only those peers wait whose rows say so. The replicas of groups evaluate for each
    /// other, and so do members that hold results. And where a frame leaves in every tick, nodes
    /// are far apart, so their rows are old.
    pub(super) fn do_rows_say_who_waits(&self) -> bool {
        let profile = &self.config.profile;
        !self.has_groups && !self.replica.is_holding && profile.active_pause() > profile.active_tick
    }

    /// When a node without peers makes its next promise, even if no request waits for one. As the
    /// evaluated bound rises, it removes old versions that can no longer be read. After the last
    /// transaction, nothing else raises that bound. None if the last transaction was long ago.
    pub(super) fn next_tidying(&self) -> Option<Hlc> {
        let promised = self
            .epochs
            .period
            .promised()
            .filter(|_| self.links.schedule.is_alone() && self.leads())?;

        let is_fresh = promised
            < self
                .epochs
                .period
                .last_record()
                .max(self.front.stamped)
                .plus(TIDIED_FOR);
        is_fresh.then(|| promised.plus(TIDIED_EVERY))
    }

    /// Lets the next frames go before the tick, if all that was awaited has quickly become final.
    pub(crate) fn end_round(&mut self, process: &mut Process, final_upto: Hlc, now: Monotonic) {
        let records_max = match self.has_groups {
            true => GROUPS_ROUND_RECORDS_MAX,
            false => ROUND_RECORDS_MAX,
        };
        let (wanted, profile) = (self.epochs.period.watermark().matrix().wanted(), &self.config.profile);
        if process.pacing.on_final(final_upto, wanted, records_max, now, profile) {
            self.links.schedule.renew();
        }
    }

    /// Picks the peers that get a frame in this step, and makes the promise that it carries.
    pub(crate) fn promise_if_due(&mut self, process: &mut Process, now: Now) {
        self.cancel_needless_hedges();
        let is_awaited = self.epochs.is_promise_awaited();
        if let Some(promised) = self.epochs.period.promised().filter(|_| is_awaited) {
            self.hurry_promise(promised);
        }
        self.links.schedule.take_due(
            &process.pacing,
            now.monotonic,
            &self.config.profile,
            &mut self.links.due,
        );
        let is_untidy = || {
            let tidying = self.next_tidying();
            tidying.is_some_and(|at| at <= Hlc::from_unix_millis(now.wall.unix_millis()))
        };
        let is_due = !self.links.due.is_empty() || is_awaited && self.links.schedule.is_alone() || is_untidy();
        if self.epochs.period.promised().is_some() && is_due && self.is_issuing(process) {
            self.promise(process, now);
        }
    }

    pub(super) fn promise(&mut self, process: &mut Process, now: Now) {
        let parked = self.links.parking.lead(now.monotonic, &self.config.profile);
        // Groups share the clock, so the others would be parked too, without saying so.
        let parked = parked.filter(|_| !self.has_groups);
        let lead = parked.max(Some(process.lead.standing()).filter(|standing| !standing.is_zero()));
        let ahead = lead.and_then(|lead| process.clock.promise_ahead(now.wall, lead));
        // The durable ceiling may leave no room for the lead, but enough for a promise without it.
        if let Some(promise) = ahead.or_else(|| process.clock.issue(now.wall)) {
            let ahead_ms = self.links.parking.on_promised(promise, now.wall, lead);
            let is_declared = !self.planted.is(Bug::PromiseAheadUndeclared);
            let period = &mut self.epochs.period;
            period.promise(promise, if is_declared { ahead_ms } else { 0 }, process.mark);
            self.raise_positions(process);
            // The frames of this step carry the row with the promise in it.
            self.links.schedule.on_told(&self.links.due);
        }
    }

    pub(super) fn send(&mut self, process: &mut Process, raw: Now, effects: &mut Vec<Effect>) {
        if !self.may_send(process) {
            // `on_run_persisted` makes these frames due again once the run is durable.
            return;
        }
        let due = std::mem::take(&mut self.links.due);
        for &peer in &due {
            // Usually a hello, an append and a row, and now and then another message.
            let mut messages = Vec::with_capacity(4);
            messages.extend(self.introduction(process, peer, raw));
            if self.leads()
                && let Some(number) = process.liveness.serial_for(peer, raw.monotonic)
            {
                let epoch = self.membership().epoch;
                messages.push(Message::Serial(Serial { epoch, number }));
            }
            let for_peer = self.links.outbox.extract_if(.., |(to, _)| *to == peer);
            messages.extend(for_peer.map(|(_, message)| message));
            let period = &mut self.epochs.period;
            if period.messages_for(peer, raw.monotonic, &self.config.profile, &mut messages) {
                self.links.schedule.hurry(peer);
            }
            // It follows the row, because the row introduces a node that the peer does not know
            // yet.
            messages.extend(self.declared_for(process, peer, raw.monotonic));
            self.counters.frames += 1;
            effects.push(Effect::Send { to: peer, messages });
        }
        self.links.due = due;
    }
}

/// The highest bound that each peer waits for, by its row or else `by_any`. A member that passes
/// transactions on waits for the bounds of others.
fn wanted_by(period: &Period, by_any: Hlc, is_by_row: bool) -> impl Fn(NodeId) -> Hlc {
    let matrix = period.watermark().matrix();
    move |peer| match is_by_row && period.membership().is_coordinator(peer) {
        true => matrix.row(peer).map_or(Hlc::ZERO, |row| row.wanted),
        false => by_any,
    }
}
