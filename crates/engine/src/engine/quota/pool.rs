//! Which dry run or query function gets a thread next.
//!
//! Users' code cannot be interrupted, so a function that never returns keeps its thread. The pool
//! therefore counts only young runs against its size, and limits the threads of each function and
//! of each client instead. The shell starts a thread for every run that it is given.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::limits::VERSION_RETENTION;
use plimsoll_core::role::ClientName;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::Refusal;

/// A run that lasts longer makes way for others.
const YOUNG_FOR: Duration = Duration::from_millis(100);

/// Operators are told of runs that last longer.
const REPORTED_FROM: Duration = Duration::from_secs(5);

/// Calls stop waiting for runs that last longer, since their own snapshots will be gone by then.
const STUCK_FROM: Duration = VERSION_RETENTION;

/// How many threads all callers have together.
const CALLERS_RUNS_MAX: usize = 64;

/// How many runs of one owner and function there may be, with those that wait for the disk.
const COLD_RUNS_MAX: usize = 24;

/// Who has a share of the pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The engine, which finds the keys of transactions and jobs.
    Engine,
    /// The program itself, and callers without a name.
    Program,
    /// All connections and tokens with this name.
    Client(ClientName),
}

/// The runs of one replica, and the calls `T` that wait for a thread.
#[derive(Debug)]
pub struct Pool<T> {
    /// How many young runs there may be, and how many runs of one owner and function. An owner may
    /// have twice as many in all.
    size: usize,
    waiting: BTreeMap<(Owner, ThunkId), Queue<T>>,
    running: BTreeMap<RunId, Run>,
    /// The last run of each owner that has calls waiting.
    served: BTreeMap<Owner, RunId>,
    last: RunId,
}

#[derive(Debug)]
struct Queue<T> {
    calls: VecDeque<T>,
    served: RunId,
}

/// The number of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId(u64);

#[derive(Debug)]
struct Run {
    owner: Owner,
    function: ThunkId,
    began: Monotonic,
    awaits_disk: bool,
    has_awaited_disk: bool,
}

/// What to do with a call that has waited.
#[derive(Debug, PartialEq, Eq)]
pub enum Turn<T> {
    /// Run it on a thread of its own, and then call [`Pool::on_ended`].
    Run(RunId, T),
    /// Answer it with this refusal.
    Refuse(T, Refusal),
}

/// A function that has been running for seconds.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LongRun {
    /// The name of the query or thunk.
    pub function: String,
    /// Who has called it, if that client has a name.
    pub client: Option<String>,
    /// For how long it has been running.
    pub lasts: Duration,
}

impl LongRun {
    /// What an operator should know, and do.
    pub fn remark(&self) -> String {
        let client = self.client.as_ref().map(|name| format!(" for client {name}"));
        format!(
            "{} has been running{} for {} s as a query or dry run; if it never returns, fix it and restart the node",
            self.function,
            client.unwrap_or_default(),
            self.lasts.as_secs()
        )
    }
}

/// A limit that keeps calls waiting.
struct Obstacle {
    what: &'static str,
    limit: usize,
    /// When the youngest run that counts against it began.
    since: Monotonic,
}

impl<T> Pool<T> {
    /// A pool for so many runs at a time, not counting those that take long.
    pub fn new(size: usize) -> Self {
        Self {
            size,
            waiting: BTreeMap::new(),
            running: BTreeMap::new(),
            served: BTreeMap::new(),
            last: RunId::default(),
        }
    }

    /// Lets a call wait for its turn.
    pub fn push(&mut self, owner: Owner, function: ThunkId, call: T) {
        let queue = self.waiting.entry((owner, function)).or_insert(Queue {
            calls: VecDeque::new(),
            served: RunId::default(),
        });
        queue.calls.push_back(call);
    }

    /// The next call to run or refuse. The owner with the fewest runs comes first, and equal ones
    /// take turns, as do the functions of an owner.
    pub fn next(&mut self, now: Monotonic) -> Option<Turn<T>> {
        let young = self
            .running
            .values()
            .filter(|run| now.since(run.began) < YOUNG_FOR && !run.awaits_disk);
        let (has_room, mut best) = (young.count() < self.size, None);
        for (key @ (owner, function), queue) in &self.waiting {
            match self.obstacle(owner, function) {
                Some(Obstacle { what, limit, since }) if now.since(since) >= STUCK_FROM => {
                    let what = format!("{what} that have not returned for {} s", STUCK_FROM.as_secs());
                    let call = self.take(&key.clone());
                    return Some(Turn::Refuse(call, Refusal::Overloaded { what, limit }));
                }
                None if has_room => {
                    let runs = self.running.values().filter(|run| run.owner == *owner).count();
                    let candidate = (runs, self.served.get(owner).copied(), queue.served, key);
                    best = best.into_iter().chain([candidate]).min();
                }
                Some(_) | None => {}
            }
        }
        let key = best?.3.clone();
        self.last.0 += 1;
        self.served.insert(key.0.clone(), self.last);
        let (call, (owner, function), began) = (self.take(&key), key, now);
        self.running.insert(
            self.last,
            Run {
                owner,
                function,
                began,
                awaits_disk: false,
                has_awaited_disk: false,
            },
        );
        Some(Turn::Run(self.last, call))
    }

    /// Notes whether a function waits for the disk. Meanwhile it leaves its processor to others.
    pub fn set_awaiting_disk(&mut self, run: RunId, awaits_disk: bool) {
        let run = self.running.get_mut(&run).expect("it is running");
        (run.awaits_disk, run.has_awaited_disk) = (awaits_disk, true);
    }

    /// Notes that a function has returned.
    pub fn on_ended(&mut self, run: RunId) {
        let ended = self.running.remove(&run);
        assert!(ended.is_some(), "a run ends once");
    }

    /// When [`Pool::next`] may have a call although no run has ended and none was pushed.
    pub fn wake_at(&self, now: Monotonic) -> Monotonic {
        let runs = self.running.values().filter(|_| self.has_waiting());
        let moments = runs.flat_map(|run| [YOUNG_FOR, STUCK_FROM].map(|age| run.began.plus(age)));
        moments.filter(|at| *at > now).min().unwrap_or(Monotonic::NEVER)
    }

    /// Whether any call waits.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Drops the calls that wait.
    pub fn clear(&mut self) {
        self.waiting.clear();
        self.served.clear();
    }

    /// The runs that operators should know of, the oldest first.
    pub fn long_runs(&self, now: Monotonic) -> Vec<LongRun> {
        let long = self
            .running
            .values()
            .filter(|run| now.since(run.began) >= REPORTED_FROM);
        let report = |run: &Run| LongRun {
            function: run.function.name.to_string(),
            client: match &run.owner {
                Owner::Client(name) => Some(name.to_string()),
                Owner::Engine | Owner::Program => None,
            },
            lasts: now.since(run.began),
        };
        long.map(report).collect()
    }

    fn obstacle(&self, owner: &Owner, function: &ThunkId) -> Option<Obstacle> {
        let reached = |what, limit, counts: &dyn Fn(&Run) -> bool| {
            let runs = || self.running.values().filter(|run| counts(run));
            let since = runs().next_back().filter(|_| runs().count() >= limit)?.began;
            Some(Obstacle { what, limit, since })
        };
        let is_own = |run: &Run| run.owner == *owner;
        let is_same = |run: &Run| is_own(run) && run.function == *function;
        // Transactions depend on the engine's runs, so callers must not be able to crowd those out.
        let is_callers = |run: &Run| run.owner != Owner::Engine && *owner != Owner::Engine;
        let (of_function, of_owner) = ("calls of this function by this client", "functions of this client");
        reached(of_function, self.size, &|run| is_same(run) && !run.awaits_disk)
            .or_else(|| reached(of_function, COLD_RUNS_MAX, &is_same))
            .or_else(|| reached(of_owner, 2 * self.size, &|run| is_own(run) && !run.has_awaited_disk))
            .or_else(|| reached(of_owner, 2 * COLD_RUNS_MAX, &is_own))
            .or_else(|| reached("functions on this node", CALLERS_RUNS_MAX, &is_callers))
    }

    fn take(&mut self, key: &(Owner, ThunkId)) -> T {
        let queue = self.waiting.get_mut(key).expect("its queue was chosen");
        let call = queue.calls.pop_front().expect("empty queues are removed");
        queue.served = self.last;
        if queue.calls.is_empty() {
            self.waiting.remove(key);
            if !self.waiting.keys().any(|(owner, _)| *owner == key.0) {
                self.served.remove(&key.0);
            }
        }
        call
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::thunk::query::query_id;

    fn ms(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000)
    }

    fn push(pool: &mut Pool<String>, client: &str, function: &str, times: usize) {
        for _ in 0..times {
            let owner = client.parse().map_or(Owner::Engine, Owner::Client);
            pool.push(owner, query_id(function), format!("{client}.{function}"));
        }
    }

    /// The calls that begin now, and never end.
    fn begun(pool: &mut Pool<String>, now: Monotonic) -> Vec<String> {
        let call = |turn| match turn {
            Turn::Run(_, call) => call,
            Turn::Refuse(call, refusal) => format!("{call}: {refusal}"),
        };
        std::iter::from_fn(|| pool.next(now)).map(call).collect()
    }

    #[test]
    fn a_client_with_a_backlog_takes_turns_with_others_and_so_do_its_functions() {
        let mut pool = Pool::new(1);
        push(&mut pool, "ann", "a", 100);
        push(&mut pool, "ann", "b", 100);
        push(&mut pool, "bob", "a", 2);
        let order = [(); 6].map(|()| {
            let Some(Turn::Run(run, call)) = pool.next(ms(0)) else {
                panic!("a thread is free")
            };
            assert_eq!(pool.next(ms(0)), None);
            pool.on_ended(run);
            call
        });
        assert_eq!(order, ["ann.a", "bob.a", "ann.b", "bob.a", "ann.a", "ann.b"]);
    }

    #[test]
    fn runs_that_wait_for_the_disk_make_way_and_hold_up_no_other_function_if_they_never_return() {
        let (mut pool, mut cold) = (Pool::new(2), Vec::new());
        push(&mut pool, "ann", "cold", 100);
        while let Some(Turn::Run(run, _)) = pool.next(ms(0)) {
            pool.set_awaiting_disk(run, true);
            cold.push(run);
        }
        assert_eq!(cold.len(), COLD_RUNS_MAX);
        cold.into_iter().for_each(|run| pool.set_awaiting_disk(run, false));
        push(&mut pool, "ann", "other", 1);
        assert_eq!(begun(&mut pool, ms(100)), ["ann.other"]);
    }

    #[test]
    fn a_function_that_never_returns_holds_up_only_its_own_calls_which_are_refused_in_the_end() {
        let mut pool = Pool::new(2);
        push(&mut pool, "ann", "endless", 3);
        assert_eq!(begun(&mut pool, ms(0)), ["ann.endless"; 2]);
        push(&mut pool, "ann", "other", 1);
        push(&mut pool, "bob", "endless", 1);
        assert_eq!((pool.next(ms(1)), pool.wake_at(ms(1))), (None, ms(100)));
        assert_eq!(begun(&mut pool, ms(100)), ["bob.endless", "ann.other"]);
        assert_eq!((pool.next(ms(200)), pool.wake_at(ms(200))), (None, ms(30_000)));
        let reported = pool.long_runs(ms(5_000));
        assert_eq!((reported.len(), reported[0].client.as_deref()), (2, Some("ann")));
        let refused = begun(&mut pool, ms(30_000)).concat();
        assert!(
            refused.contains("of this function") && refused.contains("the limit is 2"),
            "{refused}"
        );
        assert_eq!(pool.wake_at(ms(30_000)), Monotonic::NEVER);
    }

    #[test]
    fn threads_are_limited_for_a_client_and_for_all_but_the_engine_always_has_some() {
        let mut pool = Pool::new(2);
        let in_ten_seconds = |pool: &mut Pool<String>, from: u64| {
            let moments = (0..100).map(|step| ms(from + 100 * step));
            moments.map(|now| begun(pool, now).len()).sum::<usize>()
        };
        (0..9).for_each(|number| push(&mut pool, "ann", &number.to_string(), 1));
        assert_eq!(in_ten_seconds(&mut pool, 0), 4);
        (0..99).for_each(|number| push(&mut pool, &format!("c{number}"), "a", 1));
        assert_eq!(in_ten_seconds(&mut pool, 10_000), CALLERS_RUNS_MAX - 4);
        push(&mut pool, "", "claims", 1);
        assert_eq!(begun(&mut pool, ms(20_000)), [".claims"]);
    }
}
