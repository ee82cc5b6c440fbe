//! How a front submits a transaction without declared keys to groups: a dry run, a record with
//! claims, and at most two wider ones (P-9). Its caller sees none of this, because a record that
//! misses leaves the id unused.

use std::collections::{BTreeMap, VecDeque};

use super::contention::Contention;
use super::fetching::Fetching;
use crate::engine::call::Answer;
use crate::engine::context::Context;
use crate::engine::legacy::homes::is_by_id;
use plimsoll_core::groups::{Claims, Layout, Lesson};
use plimsoll_core::id::RequestId;
use plimsoll_core::key::Key;
use plimsoll_core::record::{Header, Submitted, Terms};
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use plimsoll_core::thunk::{Resolve, Restoring};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Footprint, Outcome, ThunkId, Transaction};
use plimsoll_protocol::{Refusal, Reply};

/// Each miss widens so many further calls of its thunk. A thunk that always needs the wide claims
/// thus tries narrow ones once in so many calls.
const CALLS_PER_MISS: u32 = 64;
const CALLS_MAX: u32 = 64 * CALLS_PER_MISS;

/// A thunk needs no more dry runs after so many in a row have stayed in their first partition.
const LOCAL_RUNS_MIN: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct Claiming {
    calls: BTreeMap<RequestId, Box<ClaimedCall>>,
    /// The calls that are ready for their next dry run or record.
    due: VecDeque<RequestId>,
    history: BTreeMap<ThunkId, MissHistory>,
    contention: Contention,
    pub(crate) fetching: Fetching,
}

#[derive(Debug)]
struct ClaimedCall {
    transaction: Transaction,
    thunk: ThunkId,
    claims: Claims,
    /// The partition of its first key, as its handle says.
    partition: Option<u64>,
    /// The oldest snapshot for its dry run, if it needs one now.
    tries_from: Option<Hlc>,
    was_tried: bool,
    misses: u32,
    /// The key for which the claims have yet to widen.
    missed: Option<Key>,
}

/// What a front has learnt from the misses of a thunk, with the number of calls for which it holds.
#[derive(Debug, Default)]
struct MissHistory {
    lessons: BTreeMap<Lesson, u32>,
    /// The thunk leaves the partitions that it names.
    strays: u32,
    /// How many of its last dry runs have stayed in the partition of their first key.
    local_runs: u32,
}

/// What the engine does next for a call.
pub(crate) enum ClaimStep {
    /// Find out what it touches, at this snapshot or a later one.
    DryRun(Hlc, Transaction),
    Submit(Transaction),
}

/// Whether this front has to choose claims for the transaction.
pub(super) fn needs_claims(cx: &Context, transaction: &Transaction) -> bool {
    cx.host.is_divided && is_open_everywhere(&transaction.call)
}

fn is_open_everywhere(call: &Submitted) -> bool {
    call.is_switch() || call.is_open() && call.conditions().is_none_or(|one| one.group().is_none())
}

/// Warns of tables whose partitions the map does not know, if it can get no late rules.
pub(crate) fn check_partitions(cx: &Context) {
    let layout = cx.host.layout();
    let partitioned = cx.registry.tables().filter(|table| table.partition.is_some());
    for table in partitioned.filter(|_| cx.host.is_divided && layout.seating().is_none()) {
        if !layout.map().has_partitions(&range_of(table.name())) {
            tracing::warn!(
                table = table.name(),
                "this table is not stored by partition, because the database was created without that rule; \
                 `plimsoll rebuild --groups` applies it"
            );
        }
    }
}

impl Claiming {
    /// Returns the transaction as it is submitted, or keeps it if it needs claims first.
    pub(crate) fn enter(
        &mut self,
        cx: &Context,
        request: RequestId,
        mut transaction: Transaction,
        partition: Option<u64>,
    ) -> Option<Transaction> {
        if !cx.host.is_divided {
            return Some(transaction);
        }
        if is_open_everywhere(&transaction.call) {
            let (claims, tries_from) = self.first_claims(cx, &transaction, partition);
            let thunk = transaction.call.thunk.clone();
            let call = ClaimedCall {
                transaction,
                thunk,
                claims,
                partition,
                tries_from,
                was_tried: false,
                misses: 0,
                missed: None,
            };
            assert!(
                self.calls.insert(request, Box::new(call)).is_none(),
                "{request:?} is new"
            );
            self.due.push_back(request);
            return None;
        }
        if Resolve::is(&transaction.call.thunk) {
            transaction.footprint = transaction.footprint.read(Restoring::key());
            return Some(transaction);
        }
        // Built-in thunks are alike in all builds, and their records hold what they write.
        if transaction.call.is_declared_by_program() {
            let (layout, mut chain) = (cx.host.layout(), None);
            if is_by_id(cx, transaction.id) == Some(true) {
                layout.mark_home(&mut transaction);
                chain = self.contention.runner(cx, &transaction.footprint);
            } else {
                layout.keep_home(&mut transaction, Layout::mark_runner);
            }
            if !chain.is_some_and(|runner| layout.mark_chain(&mut transaction, runner)) {
                layout.mark_runner(&mut transaction);
            }
        } else {
            let mark = |layout: &Layout, transaction: &mut Transaction| _ = layout.mark(transaction);
            cx.host.layout().keep_home(&mut transaction, mark);
        }
        Some(transaction)
    }

    /// Also returns the oldest snapshot for a dry run, if the call needs one.
    fn first_claims(
        &mut self,
        cx: &Context,
        transaction: &Transaction,
        partition: Option<u64>,
    ) -> (Claims, Option<Hlc>) {
        let (map, registry, thunk) = (cx.host.layout().map(), &cx.registry, transaction.call.thunk.clone());
        let (mut claims, history) = (Claims::default(), self.history.get(&thunk));
        let tries_from = match transaction.call.terms() {
            Some(terms) if !thunk.name.starts_with(MAINTENANCE_PREFIX) => {
                let mut declared = terms.with_guards(
                    registry
                        .footprint(&thunk, &transaction.call.arguments)
                        .unwrap_or_default(),
                );
                declared.reads.retain(|key| !key.is_system());
                let job = terms.keys.run().map(|run| run.id.job_key());
                claims.add(map, declared.write_all(job.clone()));
                let mut named = registry.partitions((&thunk, &transaction.call.arguments));
                let stays = history.is_some_and(|history| history.local_runs >= LOCAL_RUNS_MIN);
                named.extend(partition.filter(|_| stays && named.is_empty()));
                named.iter().for_each(|hash| claims.add_partition(map, *hash));
                // Across groups, a dry run saves fetches that other transactions would wait for.
                let is_local = !named.is_empty()
                    && claims.groups(map).len() == 1
                    && history.is_none_or(|history| history.strays == 0)
                    // A call can join a chain only with its keys.
                    && (job.is_some() || !named.iter().any(|hash| self.contention.is_hot_partition(cx, *hash)));
                // A job that crashes the process in its dry run leaves no record that could be
                // skipped. So the next process submits it without one.
                let untried = job.filter(|_| history.is_none() && !is_local);
                untried.iter().for_each(|job| claims.add_group(map.owner(job)));
                (!is_local && untried.is_none()).then_some(Hlc::ZERO)
            }
            // Switches and maintenance write the catalog, and continue where the last one ended.
            _ => {
                claims.add(map, Footprint::new().write_all(transaction.footprint.writes.clone()));
                claims.add_everything(map);
                Some(cx.root.watermark())
            }
        };
        (claims, tries_from)
    }

    /// The next step of the call that has been ready for longest.
    pub(crate) fn next(&mut self, cx: &Context) -> Option<(RequestId, ClaimStep)> {
        let request = self.due.pop_front()?;
        let call = self.calls.get_mut(&request).expect("a call that is due has not ended");
        let step = match call.tries_from.take() {
            Some(oldest) => ClaimStep::DryRun(oldest, call.for_dry_run()),
            None => {
                let may_chain = self.fetching.may_chain(&call.thunk, cx.root.last_step());
                let contention = may_chain.then_some(&mut self.contention);
                ClaimStep::Submit(call.with_claims(cx, self.history.get_mut(&call.thunk), contention))
            }
        };
        Some((request, step))
    }

    /// Takes what the dry run of a call has touched, or the reason why that is not known. Returns
    /// the reply that ends the call, if it cannot go on.
    pub(crate) fn on_dry_run(
        &mut self,
        cx: &Context,
        request: RequestId,
        touched: Result<Footprint, Answer>,
    ) -> Option<Reply> {
        let map = cx.host.layout().map();
        let call = self.calls.get_mut(&request).expect("a call waits for its dry run");
        match touched {
            Ok(touched) => {
                call.missed.take_if(|key| touched.may_read(key));
                call.claims.add(map, touched);
                if let Some(partition) = call.partition {
                    let runs = &mut self.history.entry(call.thunk.clone()).or_default().local_runs;
                    *runs = if call.claims.are_within(map, partition) {
                        runs.saturating_add(1)
                    } else {
                        0
                    };
                }
            }
            Err(Answer::Reply(reply)) if !matches!(reply, Reply::Refused(Refusal::TooLarge { .. })) => {
                return Some(reply);
            }
            Err(_) => call.claims.add_everything(map),
        }
        self.due.push_back(request);
        None
    }

    /// Takes the host's reply to any request. If its record has missed a key, the caller waits for
    /// another one, and this returns the thunk.
    pub(crate) fn on_reply(&mut self, request: RequestId, reply: &Reply) -> Option<&ThunkId> {
        let (mut call, Reply::Settled(settlement)) = (self.calls.remove(&request)?, reply) else {
            return None;
        };
        let history = self.history.entry(call.thunk.clone()).or_default();
        let Outcome::Aborted(Abort::Void {
            unclaimed: Some(key), ..
        }) = &settlement.outcome
        else {
            return None;
        };
        (call.misses, call.missed) = (call.misses + 1, Some(key.clone()));
        // The third record has claimed everything, so the thunk itself has made up this abort.
        if call.misses > 2 {
            return None;
        }
        if !call.was_tried {
            (call.tries_from, history.strays) = (Some(Hlc::ZERO), CALLS_MAX.min(history.strays + CALLS_PER_MISS));
        }
        self.due.push_back(request);
        Some(&self.calls.entry(request).or_insert(call).thunk)
    }
}

impl ClaimedCall {
    fn for_dry_run(&mut self) -> Transaction {
        self.was_tried = true;
        let mut tried = self.transaction.clone();
        // The snapshot may be older than that of the stages, so their guards could fail.
        if let Some(terms) = self.transaction.call.conditions().cloned() {
            tried.call = tried.call.with_terms(Terms { stages: None, ..terms });
        }
        // A dry run names no build, since it runs on this node alone.
        tried.header = Header {
            rules: tried.header.rules,
            seed: tried.header.seed.take(),
            ..Header::default()
        };
        tried.footprint = Footprint::new();
        tried
    }

    fn with_claims(
        &mut self,
        cx: &Context,
        history: Option<&mut MissHistory>,
        contention: Option<&mut Contention>,
    ) -> Transaction {
        let (layout, claims) = (cx.host.layout(), &mut self.claims);
        if let Some(MissHistory { lessons, strays, .. }) = history {
            let missed = self.missed.take();
            if let Some(lesson) = missed.and_then(|key| claims.widen(layout.map(), &key, self.misses == 1)) {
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
        let mut transaction = self.transaction.clone();
        // A fetch waits for all earlier writers, so a call that may need one gains nothing.
        let keys = claims.keys().filter(|_| self.was_tried && self.misses == 0);
        let chain = keys.and_then(|keys| contention?.runner(cx, keys));
        layout.mark_claims(&mut transaction, claims, chain);
        transaction
    }
}
