//! Which calls this node has every replica repeat, and which get a seed for random numbers.
//!
//! A thunk that is not deterministic would split the replicas. If they all run it several times,
//! they all see it differ, and abort it alike. Each judges alone, so with few runs they would
//! disagree more often than without the check. A dry run would not do, because a poison call would
//! then crash nodes before it is logged. Tests: `tests/thunks/probation.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_core::action::steps::Step;
use plimsoll_core::codec::decode_value;
use plimsoll_core::id::RequestId;
use plimsoll_core::record::{Rules, Seed};
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::job::ACTION_PREFIX;
use plimsoll_core::transaction::{Abort, Outcome, ThunkId, Transaction};
use plimsoll_protocol::Reply;

/// After a start, the calls of a thunk are repeated until so many have committed, and later one in
/// so many. A call that waits or is refused proves nothing about the code behind that point.
const FIRST_CALLS: u64 = 100;
const SAMPLED_ONE_IN: u64 = 4_096;

/// A call is run as often as fits into this time, within these bounds. A thunk that is too slow for
/// the least is left alone.
const RUNS_WITHIN: Duration = Duration::from_millis(10);
const RUNS_MIN: u8 = 8;
const RUNS_MAX: u8 = 32;

/// After a call of this cost, which changes some fifty rows, the thunk's next one is left alone.
/// Such calls come by the hundred in a batch job, which would take many times as long.
const BULK_FROM: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct Probation {
    thunks: Vec<(ThunkId, Conduct)>,
    /// The index of each in `thunks`, and that of the last one, which is often called again.
    indexes: BTreeMap<ThunkId, usize>,
    last: usize,
    /// The open calls whose commit counts towards the end of a probation, with that index.
    counting: BTreeMap<RequestId, usize>,
    /// The key from which this process derives seeds, and how many it has derived.
    pub(crate) secret: Seed,
    seeds: u64,
}

/// What this node knows of one thunk.
#[derive(Debug, Default)]
struct Conduct {
    calls: u64,
    /// How many calls have committed on probation.
    commits: u64,
    /// Whether a call has aborted because its runs differed.
    has_differed: bool,
    /// Whether a run has drawn random numbers here, or a record has lacked a seed anywhere.
    draws: bool,
}

impl Probation {
    /// Until it gets a real secret, its seeds follow from this number.
    pub(crate) fn new(number: u64) -> Self {
        Self {
            thunks: Vec::new(),
            indexes: BTreeMap::new(),
            last: 0,
            counting: BTreeMap::new(),
            secret: Seed(u128::from(number).to_le_bytes()),
            seeds: 0,
        }
    }

    /// Adds to the header of a stamped call what it needs.
    pub(crate) fn stamp(&mut self, registry: &Registry, request: RequestId, transaction: &mut Transaction) {
        let call = &transaction.call;
        if transaction.header.rules < Rules::Level7 {
            return;
        }
        if self.thunks.get(self.last).is_none_or(|(last, _)| !last.is(&call.thunk)) {
            self.last = match self.indexes.get(&call.thunk) {
                Some(index) => *index,
                None if !call.is_of_program() && !call.is_switch() => return,
                // These rehearse the program's code themselves, which is cheaper than repeating a
                // batch.
                None if call.is_maintenance() => return self.seed(transaction),
                None => {
                    self.indexes.insert(call.thunk.clone(), self.thunks.len());
                    self.thunks.push((call.thunk.clone(), Conduct::default()));
                    self.thunks.len() - 1
                }
            };
        }
        let (_, conduct) = &mut self.thunks[self.last];
        conduct.calls += 1;
        let is_new = conduct.calls <= FIRST_CALLS;
        let is_unproven = conduct.commits < FIRST_CALLS;
        if registry.has_probation() && (is_unproven || conduct.has_differed || conduct.calls % SAMPLED_ONE_IN == 0) {
            let mut runs = runs(registry.mean_time(&call.thunk), conduct.has_differed);
            let is_bulk = registry.last_cost(&call.thunk) >= Some(BULK_FROM) && !conduct.has_differed;
            if is_bulk {
                runs = 1;
            }
            if is_unproven && !is_new && !conduct.has_differed {
                // A thunk that keeps aborting stays on probation, and must not slow the others
                // much.
                runs = runs.min(RUNS_MIN);
            }
            if is_unproven && !is_bulk && is_proof(transaction) {
                self.counting.insert(request, self.last);
            }
            transaction.header.repetitions = runs - 1;
        }
        // A record that lacks its seed is issued again, so a thunk that has long drawn nothing is
        // looked up only now and then.
        if !conduct.draws && (conduct.calls <= 2 * FIRST_CALLS || conduct.calls % FIRST_CALLS == 0) {
            conduct.draws = registry.has_drawn(&call.thunk);
        }
        if is_new || conduct.draws {
            self.seed(transaction);
        }
    }

    /// Gives a transaction a seed that no other has.
    pub(crate) fn seed(&mut self, transaction: &mut Transaction) {
        if transaction.header.rules < Rules::Level7 {
            return;
        }
        self.seeds += 1;
        let id = transaction.id.as_u128();
        let derived = self.secret.derive([self.seeds, id as u64, (id >> 64) as u64]);
        transaction.header.seed = Some(Box::new(Seed(derived)));
    }

    /// Learns from the end of a call that this node has admitted.
    #[inline]
    pub(crate) fn on_reply(&mut self, request: RequestId, reply: &Reply) {
        if !self.counting.is_empty() {
            self.count(request, reply);
        }
        let Reply::Settled(settlement) = reply else { return };
        // A thunk can make up any abort, so only those that were called have an entry.
        match &settlement.outcome {
            Outcome::Aborted(Abort::NotDeterministic { thunk, .. }) => {
                if let Some(index) = self.indexes.get(thunk) {
                    self.thunks[*index].1.has_differed = true;
                }
            }
            Outcome::Aborted(Abort::Unseeded { thunk }) => {
                if let Some(index) = self.indexes.get(thunk) {
                    self.thunks[*index].1.draws = true;
                }
            }
            _ => {}
        }
    }

    #[cold]
    fn count(&mut self, request: RequestId, reply: &Reply) {
        if let Some(index) = self.counting.remove(&request)
            && let Reply::Settled(settlement) = reply
            && let Outcome::Committed(_) = settlement.outcome
        {
            self.thunks[index].1.commits += 1;
        }
    }
}

/// Whether the commit of this call shows that the program's code has run. The thunk of an action
/// also commits leases and failed attempts, any number of which may precede its first `then`.
#[cold]
fn is_proof(transaction: &Transaction) -> bool {
    let call = &transaction.call;
    !call.thunk.name.starts_with(ACTION_PREFIX)
        || decode_value::<Step>(&call.arguments).is_ok_and(|step| step.delivers_output())
}

/// How often a call on probation is run.
fn runs(mean_time: Option<Duration>, has_differed: bool) -> u8 {
    let Some(mean_time) = mean_time else {
        return RUNS_MIN;
    };
    let fitting = RUNS_WITHIN.as_nanos() / mean_time.as_nanos().max(1);
    if fitting >= RUNS_MIN.into() {
        fitting.min(RUNS_MAX.into()) as u8
    } else if has_differed {
        RUNS_MIN
    } else {
        1
    }
}
