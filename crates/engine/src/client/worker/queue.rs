//! What a worker knows of the waiting actions of one name, and when it looks again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::executor::Answer;
use plimsoll_core::action::steps::{Terms, by_group};
use plimsoll_core::key::KeyRange;
use plimsoll_core::limits::ACTIONS_IN_LEASE_MAX;
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::action_queue::{ActionId, due_entry, due_range, leased_entry, leased_range};
use plimsoll_core::time::{Hlc, Monotonic};

/// A lease names up to so many candidates for each action that it asks for, since other workers may
/// have taken some.
const CANDIDATES_PER_SLOT: usize = 4;
const SURVEY_ENTRIES_MAX: usize = 4_096;
/// After this time, other workers have probably taken the candidates.
const SURVEY_LASTS: Duration = Duration::from_secs(2);

/// The longest wait for a change, since the time may step meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The longest wait while actions are due that the worker passes over for now.
const WAIT_BESIDE_DUE: Duration = Duration::from_millis(500);
/// The longest wait after a lease. It changes nothing if this clock is ahead.
const WAIT_AFTER_LEASE: Duration = Duration::from_millis(20);

/// Beside which other attempts an action may begin. One whose worker was lost may be what has
/// crashed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Company {
    Any,
    /// Its last attempt was lost.
    Few,
    /// Its last two attempts were lost, or one and this is its last chance.
    Alone,
}

/// A strict read of the first actions of a name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Look {
    /// Before the read, wait until [`Self::watched`] changes after this time, but no longer than
    /// this.
    pub wait: Option<(Hlc, Duration)>,
    /// The keys of the queue.
    pub watched: KeyRange,
    /// What to read.
    pub query: Query,
}

/// The result of a [`Look`].
#[derive(Clone, Debug)]
pub struct Survey {
    at: Hlc,
    now_ms: u64,
    answer: Answer,
}

impl Survey {
    /// The answer at the snapshot `at`, when the database's time is about `now_ms`.
    pub fn new(at: Hlc, now_ms: u64, answer: Answer) -> Self {
        Self {
            at,
            now_ms: now_ms.max(at.unix_millis()),
            answer,
        }
    }
}

/// Due actions, divided by their groups.
#[derive(Debug, Default)]
pub(super) struct Candidates(VecDeque<VecDeque<ActionId>>);

impl Candidates {
    fn of(registry: &Registry, ids: Vec<ActionId>) -> Self {
        Self(by_group(registry, ids).into_iter().map(VecDeque::from).collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(VecDeque::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the candidates of one lease from the next group, and says how many of them to ask for.
    /// The lease also gets its share of those that `wanted` leaves over.
    pub(super) fn take(&mut self, wanted: usize) -> Option<(Vec<ActionId>, usize)> {
        let per_slot = self.len().checked_div(wanted)?.clamp(1, CANDIDATES_PER_SLOT);
        let mut group = self.0.pop_front()?;
        let count = wanted.min(group.len()).min(ACTIONS_IN_LEASE_MAX);
        let taken = group.drain(..group.len().min(count * per_slot)).collect();
        self.0.extend((!group.is_empty()).then_some(group));
        Some((taken, count))
    }

    /// Takes back those that a lease has not come to. They join the others of their group.
    pub(super) fn give_back(&mut self, registry: &Registry, ids: &[ActionId]) {
        let Some(&sample) = ids.first() else {
            return;
        };
        let is_same = |group: &&mut VecDeque<ActionId>| by_group(registry, [sample, group[0]]).len() == 1;
        match self.0.iter_mut().find(is_same) {
            Some(group) => group.extend(ids),
            None => self.0.push_back(ids.iter().copied().collect()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) terms: Terms,
    /// Its attempts that run, and those that leases under way have asked for.
    pub(super) slots_used: usize,
    pub(super) leases_under_way: usize,
    /// While a look is under way, when it is to begin its read at the latest.
    pub(super) reads_at: Option<Monotonic>,
    pub(super) paused_until: Monotonic,
    /// Whether the last survey had actions that may run in any company.
    pub(super) has_ordinary_work: bool,
    ordinary: Candidates,
    spread: Candidates,
    alone: Candidates,
    surveyed: Monotonic,
    /// How many entries the last look has asked for, and how many of them had lost their worker.
    asked: usize,
    lost: usize,
    /// The snapshot of the last survey, and when to look again if nothing changes. `None` if more
    /// is due than that survey has shown.
    next_look: Option<(Hlc, Monotonic)>,
}

impl Queue {
    pub(super) fn new(terms: Terms) -> Self {
        Self {
            terms,
            slots_used: 0,
            leases_under_way: 0,
            reads_at: None,
            paused_until: Monotonic(0),
            has_ordinary_work: false,
            ordinary: Candidates::default(),
            spread: Candidates::default(),
            alone: Candidates::default(),
            surveyed: Monotonic(0),
            asked: 0,
            lost: 0,
            next_look: None,
        }
    }

    pub(super) fn candidates(&mut self, company: Company) -> &mut Candidates {
        match company {
            Company::Any => &mut self.ordinary,
            Company::Few => &mut self.spread,
            Company::Alone => &mut self.alone,
        }
    }

    pub(super) fn has_lost_ones(&self) -> bool {
        !self.spread.is_empty() || !self.alone.is_empty()
    }

    /// Forgets candidates that are too old. Those that wait to run alone stay until the next
    /// survey, or the worker would never become empty for them.
    pub(super) fn expire(&mut self, now: Monotonic) {
        if now.since(self.surveyed) > SURVEY_LASTS {
            self.ordinary = Candidates::default();
            self.spread = Candidates::default();
        }
    }

    /// The next look, if one is needed. Behind a backlog it is read while leases are under way, so
    /// that no slot waits for it.
    pub(super) fn look(&mut self, now: Monotonic, slots: usize, has_room: bool) -> Option<Look> {
        let is_needed = match self.next_look {
            None => (has_room || self.leases_under_way > 0) && self.ordinary.len() < slots.min(self.asked / 2).max(1),
            Some(_) => has_room && self.leases_under_way == 0 && self.ordinary.is_empty(),
        };
        if !is_needed || self.reads_at.is_some() {
            return None;
        }
        let wait = self.next_look.filter(|(_, at)| *at > now);
        self.reads_at = Some(wait.map_or(now, |(_, at)| at));
        // Lost actions are taken slowly, and must not hide the others.
        let entries = (2 * CANDIDATES_PER_SLOT * slots).clamp(ACTIONS_IN_LEASE_MAX, SURVEY_ENTRIES_MAX);
        self.asked = entries + self.lost;
        let watched = due_range(self.terms.name);
        let mut query = Query::scan(Scan::forward(watched.clone(), self.asked));
        let leased = Scan::forward(leased_range(self.terms.name), self.asked);
        query.ranges.push(leased);
        Some(Look {
            wait: wait.map(|(after, at)| (after, at.since(now))),
            watched,
            query,
        })
    }

    pub(super) fn on_failed_look(&mut self) {
        self.reads_at = None;
        self.next_look = None;
    }

    /// Replaces the candidates. It passes over those that the worker is `busy` with, and shuffles
    /// the others by `seed`, so that workers seldom ask for the same ones.
    pub(super) fn on_survey(
        &mut self,
        registry: &Registry,
        now: Monotonic,
        survey: &Survey,
        busy: &BTreeSet<ActionId>,
        seed: u64,
    ) {
        let entries = |range: usize| survey.answer.ranges.get(range).into_iter().flatten();
        let leased = entries(1).filter_map(|(key, found)| leased_entry(key, &found.value));
        let leased = BTreeMap::from_iter(leased.map(|(until, id, leased)| ((until, id), leased)));
        let waiting = Vec::from_iter(entries(0).filter_map(|(key, _)| due_entry(key)));
        let wait = |due: Hlc| Duration::from_millis(due.unix_millis().saturating_sub(survey.now_ms));
        let (due, later) = waiting.split_at(waiting.partition_point(|(due, _)| wait(*due).is_zero()));

        let company = |entry: &(Hlc, ActionId)| match leased.get(entry) {
            // Its lease only ends the action, and nothing runs.
            Some(lost) if lost.attempts >= self.terms.attempts => Company::Any,
            Some(lost) if lost.follows_loss || lost.attempts + 1 == self.terms.attempts => Company::Alone,
            Some(_) => Company::Few,
            None => Company::Any,
        };
        let mut free = Vec::from_iter(due.iter().filter(|(_, id)| !busy.contains(id)));
        free.sort_by_cached_key(|(_, id)| xxh3_64_with_seed(id.row_key().as_bytes(), seed));
        let those = |wanted: Company| {
            let ids = free.iter().filter(|entry| company(entry) == wanted).map(|(_, id)| *id);
            Candidates::of(registry, ids.collect())
        };
        self.lost = due.iter().filter(|entry| company(entry) != Company::Any).count();
        self.ordinary = those(Company::Any);
        self.spread = those(Company::Few);
        self.alone = those(Company::Alone);
        self.has_ordinary_work = !self.ordinary.is_empty();
        self.surveyed = now;
        self.reads_at = None;

        let longest = match due {
            [] => WAIT_MAX,
            _ if self.has_ordinary_work => WAIT_AFTER_LEASE,
            _ => WAIT_BESIDE_DUE,
        };
        let longest = later.first().map_or(longest, |(due, _)| wait(*due).min(longest));
        let has_backlog = due.len() >= self.asked && self.has_ordinary_work;
        self.next_look = (!has_backlog).then_some((survey.at, now.plus(longest)));
    }
}
