//! How a front submits a transaction without declared keys to groups: a dry run, a record with
//! claims, and at most two wider ones (P-9). Its caller sees none of this, because a record that
//! misses leaves the id unused.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use super::callers::{Asker, Waiting};
use super::{Driver, Effect};
use crate::driver::call::{Answer, Caller};
use crate::groups::{Claim, Claims, Lesson};
use crate::id::RequestId;
use crate::key::Key;
use crate::names::tracing;
use crate::protocol::host::HostInput;
use crate::protocol::{self, Input, Refusal, Reply};
use crate::table::range_of;
use crate::thunk::build::is_switch;
use crate::thunk::job::MAINTENANCE_PREFIX;
use crate::thunk::stamp::stamp;
use crate::thunk::{Keys, Level, RESERVED_PREFIX, Wrapped};
use crate::time::{Hlc, Now};
use crate::transaction::{Abort, Footprint, Outcome, ThunkId, Transaction};

/// Each miss widens so many further calls of its thunk. A thunk that always needs the wide claims
/// thus tries narrow ones once in so many calls.
const CALLS_PER_MISS: u32 = 64;
const CALLS_MAX: u32 = 64 * CALLS_PER_MISS;

#[derive(Debug, Default)]
pub(super) struct Claiming {
    calls: BTreeMap<RequestId, Call>,
    /// Those that get their next record after the present input.
    due: Vec<RequestId>,
    habits: BTreeMap<ThunkId, Habits>,
}

#[derive(Debug)]
struct Call {
    transaction: Transaction,
    thunk: ThunkId,
    claims: Claims,
    /// The oldest snapshot for its dry run, if it needs one now; and whether it has had one.
    tries_from: Option<Hlc>,
    was_tried: bool,
    misses: u32,
    /// The key for which the claims have yet to widen.
    missed: Option<Key>,
}

/// What a front has learnt of a thunk, each with the number of calls for which it still holds.
#[derive(Debug, Default)]
struct Habits {
    lessons: BTreeMap<Lesson, u32>,
    /// It leaves the partitions that it names.
    strays: u32,
}

impl<C: Caller> Driver<C> {
    pub(super) fn check_partitions(&self) {
        for table in self
            .code
            .registry
            .tables()
            .filter(|table| self.host.is_divided && table.partition.is_some())
        {
            if !self.host.layout().map().has_partitions(&range_of(table.name())) {
                tracing::warn!(
                    table = table.name(),
                    "this table is not stored by partition, because the database was created without that rule; restore a backup into a new database to apply it"
                );
            }
        }
    }

    /// Whether this front has to choose claims for the transaction.
    pub(super) fn needs_claims(&self, transaction: &Transaction) -> bool {
        self.host.is_divided
            && (is_switch(&transaction.thunk)
                || Wrapped::is_open(transaction)
                    && Wrapped::of_long(transaction).is_none_or(|one| one.group().is_none()))
    }

    /// Returns the input that submits a transaction, unless it needs claims first.
    pub(super) fn enter(&mut self, waiting: Waiting<C>, mut transaction: Transaction) -> Option<HostInput> {
        self.stamp(&mut transaction);
        let request = self.callers.wait(waiting);
        if self.host.is_divided {
            Claim::strip(&mut transaction.footprint);
            if self.needs_claims(&transaction) {
                let call = self.first_claims(transaction);
                self.claiming.calls.insert(request, call);
                self.claiming.due.push(request);
                return None;
            }
            // Built-in thunks are alike in all builds, and their records hold what they write.
            let is_declared = |one: Wrapped| one.keys == Keys::Declared && !one.thunk.name.starts_with(RESERVED_PREFIX);
            if self.level() >= Level::CLAIMS
                && Wrapped::of(&transaction.thunk, &transaction.arguments).is_some_and(is_declared)
            {
                self.host.layout().mark_runner(&mut transaction);
            }
        }
        Some(HostInput::Node(Input::Submit { request, transaction }))
    }

    fn first_claims(&mut self, transaction: Transaction) -> Call {
        let (map, registry, thunk) = (
            self.host.layout().map(),
            &self.code.registry,
            transaction.submitted_thunk(),
        );
        let (mut claims, habits) = (Claims::default(), self.claiming.habits.get(&thunk));
        let tries_from = match Wrapped::of(&transaction.thunk, &transaction.arguments) {
            Some(wrapped) if !thunk.name.starts_with(MAINTENANCE_PREFIX) => {
                let mut declared =
                    wrapped.with_guards(registry.footprint(&thunk, &wrapped.arguments).unwrap_or_default());
                declared.reads.retain(|key| !key.is_system());
                let job = wrapped.keys.run().map(|run| run.id.job_key());
                claims.add(map, declared.write_all(job.clone()));
                let named = registry.partitions((&thunk, &wrapped.arguments));
                named.iter().for_each(|hash| claims.add_partition(map, *hash));
                // Across groups, a dry run saves fetches that other transactions would wait for.
                let is_local = !named.is_empty()
                    && claims.groups(map).len() == 1
                    && habits.is_none_or(|habits| habits.strays == 0);
                // A job that crashes the process in its dry run leaves no record that could be
                // skipped. So the next process submits it without one.
                let untried = job.filter(|_| habits.is_none() && !is_local);
                untried.iter().for_each(|job| claims.add_group(map.owner(job)));
                (!is_local && untried.is_none()).then_some(Hlc::ZERO)
            }
            // These write the catalog, and go on from where the last one has ended.
            _ => {
                claims.add(map, Footprint::new().write_all(transaction.footprint.writes.clone()));
                claims.add_everything(map);
                Some(self.node.watermark())
            }
        };
        Call {
            transaction,
            thunk,
            claims,
            tries_from,
            was_tried: false,
            misses: 0,
            missed: None,
        }
    }

    /// Begins the dry runs that are needed, and submits the calls that have their claims.
    pub(super) fn tend_claims(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        while !self.claiming.due.is_empty() {
            for request in std::mem::take(&mut self.claiming.due) {
                let level = self.level();
                let call = self.claiming.calls.get_mut(&request).expect("it waits");
                let Some(oldest) = call.tries_from.take() else {
                    self.submit_claimed(request, now, effects);
                    continue;
                };
                call.was_tried = true;
                let mut tried = call.transaction.clone();
                // The snapshot may be older than that of the stages, so their guards could fail.
                if let Some(wrapped) = Wrapped::of_long(&tried) {
                    tried.arguments = Wrapped {
                        stages: None,
                        ..wrapped
                    }
                    .encode();
                    stamp(&mut tried, level);
                }
                tried.footprint = Footprint::new();
                self.begin_trial(Asker::Claims(request), (oldest, tried), now, effects);
            }
        }
    }

    fn submit_claimed(&mut self, request: RequestId, now: Now, effects: &mut Vec<Effect<C>>) {
        let (layout, Claiming { calls, habits, .. }) = (self.host.layout(), &mut self.claiming);
        let Call {
            transaction,
            thunk,
            claims,
            misses,
            missed,
            ..
        } = calls.get_mut(&request).expect("it waits");
        if let Some(Habits { lessons, strays }) = habits.get_mut(thunk) {
            if let Some(lesson) = missed
                .take()
                .and_then(|key| claims.widen(layout.map(), &key, *misses == 1))
            {
                let calls = lessons.entry(lesson).or_default();
                *calls = CALLS_MAX.min(*calls + CALLS_PER_MISS);
            }
            *strays = strays.saturating_sub(1);
            lessons.retain(|lesson, calls| {
                claims.heed(layout.map(), lesson);
                *calls -= 1;
                *calls > 0
            });
        }
        let mut transaction = transaction.clone();
        layout.mark_claims(&mut transaction, claims);
        let checked = match self.callers.waiting.get(&request) {
            Some(Waiting::Submit(..)) => self.check_disks(&transaction),
            _ => Ok(()),
        };
        match checked {
            Ok(()) => self
                .inputs
                .push(HostInput::Node(Input::Submit { request, transaction })),
            Err(refusal) => self.route(
                now,
                protocol::Effect::Reply {
                    request,
                    reply: Reply::Refused(refusal),
                },
                effects,
            ),
        }
    }

    /// Takes what the dry run of a call has touched, or the reason why that is not known.
    pub(super) fn on_advice(
        &mut self,
        request: RequestId,
        touched: Result<Footprint, Answer>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let (map, call) = (
            self.host.layout().map(),
            self.claiming.calls.get_mut(&request).expect("it waits"),
        );
        match touched {
            Ok(touched) => {
                call.missed.take_if(|key| touched.may_read(key));
                call.claims.add(map, touched);
            }
            Err(Answer::Reply(reply)) if !matches!(reply, Reply::Refused(Refusal::TooLarge { .. })) => {
                return self.route(now, protocol::Effect::Reply { request, reply }, effects);
            }
            Err(_) => call.claims.add_everything(map),
        }
        self.claiming.due.push(request);
    }

    /// Takes the end of a record. Returns whether it has missed a key, so that its caller waits on.
    pub(super) fn has_missed(&mut self, request: RequestId, reply: &Reply) -> bool {
        let (Some(mut call), Reply::Settled(settlement)) = (self.claiming.calls.remove(&request), reply) else {
            return false;
        };
        let habits = self.claiming.habits.entry(call.thunk.clone()).or_default();
        let Outcome::Aborted(Abort::Void {
            unclaimed: Some(key), ..
        }) = &settlement.outcome
        else {
            return false;
        };
        (call.misses, call.missed) = (call.misses + 1, Some(key.clone()));
        // The third record has claimed everything, so the thunk itself has made up this abort.
        if call.misses > 2 {
            return false;
        }
        if !call.was_tried {
            (call.tries_from, habits.strays) = (Some(Hlc::ZERO), CALLS_MAX.min(habits.strays + CALLS_PER_MISS));
        }
        let mut shown = self.builds.shown.lock().unwrap_or_else(PoisonError::into_inner);
        *shown.misses.entry(call.thunk.name.to_string()).or_default() += 1;
        self.claiming.calls.insert(request, call);
        self.claiming.due.push(request);
        true
    }
}
