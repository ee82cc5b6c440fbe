//! How a host adds late rules: it checks that their ranges have no rows, closes them, checks again,
//! and places them (L-1 to L-3).
//!
//! The first check only spares the cluster two epoch changes for rules that will be refused. See
//! `docs/internals/groups.md#late-rules`.

use std::sync::Arc;
use std::time::Duration;

use super::super::node::Node;
use super::super::{ChangeError, Doubt, Placement, Query, ReadMode, Refusal, Reply};
use super::{Host, Step};
use plimsoll_core::groups::decreed::{Closed, LateRules};
use plimsoll_core::groups::seating::check_late;
use plimsoll_core::groups::{GroupBug, Layout, Rule, SeatingError, Unread, Values};
use plimsoll_core::id::{Epoch, NodeId, RequestId};
use plimsoll_core::key::KeyRange;
use plimsoll_core::query::Scan;
use plimsoll_core::table::{name_in, range_of};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_core::transaction::Transaction;

/// How long an attempt may take, and how long other nodes leave its ranges closed.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);

/// How much later each further member reopens them.
const STAGGER: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub(super) struct Placing {
    attempt: Option<Attempt>,
    /// The first epoch of the ranges that are closed, and when they were first seen so here.
    closed_at: Option<(Epoch, Monotonic)>,
    /// Whether the map has changed since the engine last asked.
    has_remapped: bool,
}

#[derive(Clone, Debug)]
struct Attempt {
    /// Its reads have this number too.
    request: RequestId,
    begun_at: Monotonic,
    /// The sets of rules that are neither placed nor refused.
    sets: Vec<RuleSet>,
    /// For how many late rules their ranges were computed.
    planned_for: Option<usize>,
    /// The first range in which a row was found.
    used: Option<KeyRange>,
    /// The phases in which the read under way was begun, and in which the last one found nothing.
    reading: Option<Phase>,
    found_empty: Option<Phase>,
}

/// Rules that are placed together or not at all, and the ranges that they would change.
#[derive(Clone, Debug)]
struct RuleSet {
    rules: Vec<Rule>,
    ranges: Vec<KeyRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    ClosedSince(Epoch),
}

impl Attempt {
    fn ranges(&self) -> impl Iterator<Item = &KeyRange> {
        self.sets.iter().flat_map(|set| &set.ranges)
    }

    /// Drops the sets that the map follows already, whichever node has placed them.
    fn plan(&mut self, layout: &Layout) {
        let count = Some(layout.late_rules().len());
        if std::mem::replace(&mut self.planned_for, count) == count {
            return;
        }
        for set in &mut self.sets {
            let placed = layout.map().with(&set.rules).expect("the rules were checked");
            set.ranges = layout.map().ranges_unlike(&placed);
        }
        self.sets.retain(|set| !set.ranges.is_empty());
        (self.reading, self.found_empty) = (None, None);
    }
}

impl Placing {
    pub(super) fn is_idle(&self) -> bool {
        self.attempt.is_none() && self.closed_at.is_none()
    }

    pub(super) fn is_reading(&self, request: RequestId) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.request == request)
    }

    /// Takes the refusal of any read. Returns whether that was the attempt's, which reads again.
    pub(super) fn on_refused(&mut self, request: RequestId) -> bool {
        let attempt = self.attempt.as_mut().filter(|attempt| attempt.request == request);
        attempt.map(|attempt| attempt.reading = None).is_some()
    }

    /// Takes what the attempt's read has found. A page may end before the last range, so only one
    /// without any row shows that all are empty.
    pub(super) fn on_found(&mut self, found: Result<Values, Unread>) {
        let attempt = self.attempt.as_mut().expect("a read ends with its attempt");
        let (Some(phase), Ok(rows)) = (attempt.reading.take(), found) else {
            return;
        };
        let has_rows = |range: &&KeyRange| with_history(range).iter().any(|part| !rows.within(part).is_empty());
        let used = attempt.ranges().find(has_rows).cloned();
        attempt.found_empty = used.is_none().then_some(phase);
        attempt.used = attempt.used.take().or(used);
        attempt
            .sets
            .retain(|set| !set.ranges.iter().any(|range| has_rows(&range)));
    }
}

impl Host {
    /// Begins to add these sets of rules. The reply to `request` is [`Reply::Changed`] once all
    /// hold, and a refusal if some set does not because its ranges have rows.
    pub fn place(
        &mut self,
        root: &Node,
        request: RequestId,
        sets: Vec<Vec<Rule>>,
        now: Monotonic,
    ) -> Result<(), SeatingError> {
        let not_placed = |why: &str| Err(SeatingError::NotPlaced(why.to_owned()));
        if !self.is_divided {
            return Err(SeatingError::Undivided);
        } else if self.layout.seating().is_none() {
            return not_placed("only a cluster takes late rules; use `plimsoll rebuild --groups`");
        } else if !root.is_member() {
            return Err(SeatingError::Stranger(root.id()));
        } else if self.placing.attempt.is_some() {
            return not_placed("other rules are being added; try again");
        }
        check_late(&sets.concat(), self.layout.map().all().len())?;
        let sets = sets.into_iter().map(|rules| RuleSet {
            rules,
            ranges: Vec::new(),
        });
        self.placing.attempt = Some(Attempt {
            request,
            begun_at: now,
            sets: sets.collect(),
            planned_for: None,
            used: None,
            reading: None,
            found_empty: None,
        });
        Ok(())
    }

    /// The layout with the first members and the present map, if that map is new since the last
    /// call.
    #[inline]
    pub fn take_remapped(&mut self) -> Option<Arc<Layout>> {
        std::mem::take(&mut self.placing.has_remapped).then(|| Arc::clone(&self.mapped))
    }

    /// Takes over the rules that the root group's decrees have placed.
    pub(super) fn follow_rules(&mut self, root: &mut Node, now: Monotonic) {
        let mapped = self.mapped.after(root.seatings());
        tracing::info!(node = %root.id(), rules = mapped.late_rules().len(), "the map of the groups has late rules");
        // L-4: the marks of these were chosen for other owners.
        for routed in root.state.front.all_routed() {
            routed.is_outdated =
                mapped.names_late_keys(&routed.record.transaction.footprint) && !mapped.is_planted(GroupBug::RouteKept);
        }
        self.reading.route_anew(&mapped, now);
        (self.mapped, self.placing.has_remapped) = (mapped, true);
    }
}

impl Step<'_> {
    /// Whether a record must not be issued yet, because it may write a closed range (L-1), or
    /// because the host has yet to see what the last decree says of that.
    #[inline]
    pub(super) fn must_await_rules(&self, transaction: &Transaction) -> bool {
        let layout = &self.host.layout;
        let Some(seating) = layout.seating() else { return false };
        let closed = seating.late().closed.as_ref();
        let closed = closed.filter(|_| !layout.is_planted(GroupBug::WritesWhileClosed));
        self.host.followed != Some(self.root.membership().epoch)
            || closed.is_some_and(|closed| closed.may_be_written_by(transaction, layout.map()))
    }

    /// Whether a member's answer at `at` may rest on a map that this host does not know yet, so
    /// that it would have asked other groups. `epoch` is the sender's in the root group.
    pub(super) fn may_lack_map(&self, epoch: Option<Epoch>, at: Hlc) -> bool {
        epoch > self.host.followed && at > self.host.mapped_upto
    }

    /// Takes the attempt a step further, or has ranges reopened that nobody will place.
    pub(super) fn look_at_placing(&mut self) {
        let is_current = self.host.followed == Some(self.root.membership().epoch);
        let Some(seating) = self.host.layout.seating().filter(|_| is_current).cloned() else {
            return;
        };
        let late = seating.late();
        self.end_attempt_if_over();
        let phase = self.phase_of_attempt(late);
        let is_abandoned = self.are_abandoned(late.closed.as_ref()) && phase.is_none();
        let reopened = is_abandoned.then(|| LateRules {
            placed: late.placed.clone(),
            closed: None,
        });
        let next = reopened.or_else(|| self.pursue(phase?, late));
        let placement = next.map(|next| Placement::Seated(Arc::new(seating.with_late(next))));
        self.root.wish_for(placement);
    }

    fn end_attempt_if_over(&mut self) {
        let (layout, now) = (&self.host.mapped, self.now.monotonic);
        let over = self.host.placing.attempt.take_if(|attempt| {
            attempt.plan(layout);
            attempt.sets.is_empty() || now.since(attempt.begun_at) > ATTEMPT_MAX
        });
        let Some(attempt) = over else { return };
        self.host.reading.forget(attempt.request);
        let reply = match attempt.used {
            _ if !attempt.sets.is_empty() => Reply::Unknown(Doubt::Behind { node: self.root.id() }),
            Some(range) => Reply::Refused(Refusal::from(ChangeError::from(SeatingError::HasRows(name_of(&range))))),
            None => Reply::Changed {
                epoch: self.root.membership().epoch,
            },
        };
        self.reply(attempt.request, reply);
    }

    /// `None` without an attempt, and while ranges are closed for another one.
    fn phase_of_attempt(&self, late: &LateRules) -> Option<Phase> {
        let attempt = self.host.placing.attempt.as_ref()?;
        let Some(closed) = &late.closed else {
            return Some(Phase::Open);
        };
        let is_own = closed.by == self.root.id() && attempt.ranges().all(|range| closed.ranges.contains(range));
        is_own.then_some(Phase::ClosedSince(closed.since))
    }

    /// Whether it is this node's turn to reopen these ranges, unless it is about to place them.
    fn are_abandoned(&mut self, closed: Option<&Closed>) -> bool {
        let (own, now, closed_at) = (self.root.id(), self.now.monotonic, &mut self.host.placing.closed_at);
        closed_at.take_if(|(since, _)| closed.is_none_or(|closed| closed.since != *since));
        let Some(closed) = closed else { return false };
        let (_, seen_at) = *closed_at.get_or_insert((closed.since, now));
        let before = self
            .root
            .membership()
            .members
            .iter()
            .take_while(|member| **member < own);
        let is_healthy = |member: NodeId| self.root.health(member, now).is_healthy();
        let mut wait = STAGGER * before.filter(|member| is_healthy(**member)).count() as u32;
        if is_healthy(closed.by) {
            wait += ATTEMPT_MAX;
        }
        closed.by == own || now.since(seen_at) > wait
    }

    /// What the next decree should say for the attempt; `None` while its ranges are being read.
    fn pursue(&mut self, phase: Phase, late: &LateRules) -> Option<LateRules> {
        let attempt = self.host.placing.attempt.as_mut()?;
        let checks_early = self.host.mapped.is_planted(GroupBug::ChecksEarly) && attempt.found_empty.is_some();
        if attempt.found_empty != Some(phase) && !checks_early {
            if attempt.reading.replace(phase) != Some(phase) {
                let ranges = attempt.ranges().flat_map(with_history);
                let scans = ranges.map(|range| Scan::forward(range, 1));
                let query = Query {
                    keys: Vec::new(),
                    ranges: scans.collect(),
                };
                // L-2: every record from before the ranges were closed lies below this snapshot.
                // The read includes expired rows, as that of a dry run does.
                let (request, at) = (attempt.request, self.root.watermark().max(self.root.epoch_start()));
                self.host.reading.forget(request);
                self.try_to(request, |step| step.on_read(request, ReadMode::At(at), query, true));
            }
            return None;
        }
        let mut placed = late.placed.clone();
        let closed = match phase {
            Phase::Open => Some(Closed {
                since: self.root.membership().epoch.next(),
                by: self.root.id(),
                ranges: attempt.ranges().cloned().collect(),
            }),
            // L-3: a decree ends the epoch for which it was proposed, so they have stayed closed.
            Phase::ClosedSince(_) => {
                placed.extend(attempt.sets.iter().flat_map(|set| &set.rules).cloned());
                None
            }
        };
        Some(LateRules { placed, closed })
    }
}

/// The entries of a history lie with their rows, and outlive them. A rule that gave the rows
/// another owner would leave those behind.
fn with_history(rows: &KeyRange) -> [KeyRange; 2] {
    [rows.clone(), plimsoll_core::key::history::entries_of(rows)]
}

/// A range in words.
fn name_of(range: &KeyRange) -> String {
    match name_in(range.start().as_bytes()).filter(|name| range_of(name).covers(range)) {
        Some(name) => format!("the table or index `{name}`"),
        None => format!("the range of keys from {}", range.start()),
    }
}
