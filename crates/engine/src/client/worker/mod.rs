//! The decisions of a worker for actions: what it leases, renews and reports, and when it ends.
//!
//! The runtime and the simulator carry out its [`Task`]s, and tell it their results. Nothing here
//! is needed for a result to be committed once, which the [steps](plimsoll_core::action::steps)
//! ensure.
//!
//! A slot is used from the request for a lease until the action's function has returned. So in a
//! backlog each slot waits for one commit between two attempts, while reads and reports overlap.

mod queue;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_core::action::attempt::{Lease, Report};
use plimsoll_core::action::steps::{Delivery, LEASED_BYTES_MAX, SHORT_LEASE, Step, Terms, by_group};
use plimsoll_core::limits::ACTIONS_IN_LEASE_MAX;
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::action_queue::ActionId;
use plimsoll_core::time::Monotonic;
use queue::{Company, Queue};
pub use queue::{Look, Survey};

const LOG_TARGET: &str = "plimsoll::action";

/// The pause after a call to the database has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A report that cannot be committed for this long is dropped. The action then runs again.
const REPORT_WITHIN: Duration = Duration::from_secs(300);
/// With so many leases of a name under way, slots that become free gather for the next.
const LEASES_UNDER_WAY_MAX: usize = 4;

const RENEW_EVERY: Duration = Duration::from_secs(SHORT_LEASE.as_secs() / 4);
/// While the database is away, leases run out although their workers live. So after a failed or
/// slow call, this worker leaves them so long to renew.
const RENEWAL_GRACE: Duration = Duration::from_secs(SHORT_LEASE.as_secs() / 2);

/// For so long an attempt counts among the few that may follow a loss together.
const FEW_FOR: Duration = Duration::from_secs(1);
/// An attempt that runs alone has no other beside it that began within this time, before or after
/// it. Without a bound, one long attempt would idle the worker.
const ALONE_FOR: Duration = Duration::from_secs(10);
/// How often the worker checks whether a lost action may begin.
const LOST_POLL: Duration = Duration::from_millis(100);

/// How long attempts may go on after a stop, and how long their reports may take beyond that.
const STOP_ATTEMPTS_AFTER: Duration = Duration::from_secs(10);
const STOP_REPORTS_AFTER: Duration = Duration::from_secs(2);

/// Identifies an attempt or a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// What a worker asks for. An `action` is an index into the terms with which it was made.
#[derive(Clone, Debug)]
pub enum Task {
    /// Reads a queue, for [`Worker::on_survey`].
    Look {
        /// Whose queue it is.
        action: usize,
        /// What to read, and when.
        look: Look,
    },
    /// Submits a step, for [`Worker::on_submitted`].
    Submit {
        /// Identifies the submission.
        ticket: Ticket,
        /// Whose thunk it is.
        action: usize,
        /// The arguments.
        step: Step,
        /// The pause before it.
        after: Duration,
    },
    /// Makes an attempt, for [`Worker::on_returned`].
    Run {
        /// Identifies the attempt.
        ticket: Ticket,
        /// Whose function to call.
        action: usize,
        /// Its arguments and its timeout.
        lease: Lease,
    },
    /// Ends the attempts that run, and any later ones at once, each with a report.
    Interrupt,
}

/// Why a read or a submission has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setback {
    /// The same call may succeed later.
    Passing(String),
    /// The step was evaluated and has aborted, or can never be submitted.
    Lasting(String),
}

impl Setback {
    fn text(&self) -> &str {
        let (Self::Passing(text) | Self::Lasting(text)) = self;
        text
    }
}

/// An attempt from its lease until its report is committed.
#[derive(Debug)]
struct Attempt {
    action: usize,
    id: ActionId,
    lease: u32,
    argument_bytes: usize,
    company: Company,
    began: Monotonic,
    /// Whether its lease may end before its timeout.
    needs_renewals: bool,
    /// `None` while its function runs.
    returned: Option<Returned>,
}

#[derive(Debug)]
struct Returned {
    at: Monotonic,
    report: Report,
    delivery: Delivery,
}

/// A request for leases that is under way.
#[derive(Debug)]
struct Request {
    action: usize,
    candidates: Vec<ActionId>,
    count: usize,
    company: Company,
    sent: Monotonic,
}

/// A worker without its I/O.
#[derive(Debug)]
pub struct Worker {
    queues: Vec<Queue>,
    slots: usize,
    seed: u64,
    tickets: u64,
    attempts: BTreeMap<Ticket, Attempt>,
    requests: BTreeMap<Ticket, Request>,
    /// When each renewal that is under way was sent.
    renewals: BTreeMap<Ticket, Monotonic>,
    tasks: Vec<Task>,
    renew_at: Monotonic,
    /// The queue that is served first next time.
    first: usize,
    /// Before this, it takes no action whose lease has run out.
    takes_lost_from: Monotonic,
    /// Since when the worker has held back other work for an attempt that runs alone.
    alone_since: Option<Monotonic>,
    alone_from: Monotonic,
    stopped: Option<Monotonic>,
    has_interrupted: bool,
    /// The last error that was logged.
    logged: Option<String>,
}

impl Worker {
    /// The longest time from [`Self::stop`] until it [is done](Self::is_done).
    pub const STOPS_WITHIN: Duration = STOP_ATTEMPTS_AFTER.saturating_add(STOP_REPORTS_AFTER);

    /// A worker that runs `slots` attempts at a time. Workers should differ in their seeds.
    pub fn new(actions: impl IntoIterator<Item = Terms>, slots: usize, seed: u64) -> Self {
        Self {
            queues: actions.into_iter().map(Queue::new).collect(),
            slots,
            seed,
            tickets: 0,
            attempts: BTreeMap::new(),
            requests: BTreeMap::new(),
            renewals: BTreeMap::new(),
            tasks: Vec::new(),
            renew_at: Monotonic::NEVER,
            first: 0,
            takes_lost_from: Monotonic(0),
            alone_since: None,
            alone_from: Monotonic(0),
            stopped: None,
            has_interrupted: false,
            logged: None,
        }
    }

    /// Takes no new action from now on.
    pub fn stop(&mut self, now: Monotonic) {
        self.stopped.get_or_insert(now);
    }

    /// Whether it was stopped, and has reported everything or waited long enough.
    pub fn is_done(&self, now: Monotonic) -> bool {
        let is_idle = self.attempts.is_empty() && self.requests.is_empty();
        self.stopped
            .is_some_and(|stopped| is_idle || now >= stopped.plus(Self::STOPS_WITHIN))
    }

    /// When to [poll](Self::poll) again, if no result comes before.
    pub fn wake_at(&self, now: Monotonic) -> Monotonic {
        let next = match self.stopped {
            Some(stopped) if self.has_interrupted => stopped.plus(Self::STOPS_WITHIN),
            Some(stopped) => stopped.plus(STOP_ATTEMPTS_AFTER),
            None if self.alone_since.is_some() || self.queues.iter().any(Queue::has_lost_ones) => now.plus(LOST_POLL),
            None => Monotonic::NEVER,
        };
        let pauses = self.queues.iter().map(|queue| queue.paused_until);
        pauses
            .filter(|until| *until > now)
            .fold(next.min(self.renew_at), Ord::min)
    }

    /// Returns what to begin now.
    pub fn poll(&mut self, registry: &Registry, now: Monotonic) -> Vec<Task> {
        if now >= self.renew_at {
            self.renew(registry, now);
        }
        match self.stopped {
            None => self.fill_slots(now),
            Some(stopped) if now >= stopped.plus(STOP_ATTEMPTS_AFTER) && !self.has_interrupted => {
                self.has_interrupted = true;
                self.tasks.push(Task::Interrupt);
            }
            Some(_) => {}
        }
        std::mem::take(&mut self.tasks)
    }

    fn fill_slots(&mut self, now: Monotonic) {
        self.queues.iter_mut().for_each(|queue| queue.expire(now));
        let count = self.queues.len();
        let order = (0..count).map(|offset| (self.first + offset) % count);
        let order = Vec::from_iter(order.filter(|action| self.queues[*action].paused_until <= now));
        if !self.clears_for_one(now, &order) {
            for &action in &order {
                if self.queues[action].leases_under_way >= LEASES_UNDER_WAY_MAX {
                    continue;
                }
                if now >= self.takes_lost_from && !self.queues[action].candidates(Company::Few).is_empty() {
                    self.request(now, action, Company::Few, self.room_after_loss(now));
                }
                self.request(now, action, Company::Any, usize::MAX);
            }
        }
        for action in order {
            let has_room = self.room_for(action) > 0;
            if let Some(look) = self.queues[action].look(now, self.slots, has_room) {
                self.tasks.push(Task::Look { action, look });
            }
        }
    }

    /// How many further attempts of this name may begin. One name among several holds at most three
    /// times as many slots as stay free, and leaves one to each name that has none. So providers
    /// that hang cannot take them all.
    fn room_for(&self, action: usize) -> usize {
        // Reports that pile up must not do so for ever.
        if self.attempts.len() >= 4 * self.slots {
            return 0;
        }
        let free = self.slots - self.queues.iter().map(|queue| queue.slots_used).sum::<usize>();
        if self.queues.len() == 1 {
            return free;
        }
        let used = self.queues[action].slots_used;
        let idle_others = self.queues.iter().filter(|queue| queue.slots_used == 0).count() - usize::from(used == 0);
        let reserved = idle_others.min(self.slots / 2);
        let unreserved = free.saturating_sub(reserved).max(usize::from(used == 0 && free > 0));
        (3 * free).saturating_sub(used).div_ceil(4).min(unreserved)
    }

    /// How many attempts may begin that follow a lost one. If one of them crashes the process, the
    /// others must run alone afterwards, and the square root keeps both stages short.
    fn room_after_loss(&self, now: Monotonic) -> usize {
        let is_recent = |attempt: &&Attempt| attempt.returned.is_none() && now.since(attempt.began) < FEW_FOR;
        let recent = self.attempts.values().filter(is_recent);
        let requested = self.requests.values().filter(|request| request.company == Company::Few);
        let taken = recent.filter(|attempt| attempt.company == Company::Few).count()
            + requested.map(|request| request.count).sum::<usize>();
        self.slots.isqrt().saturating_sub(taken)
    }

    /// Serves the actions that must run alone, and returns whether others have to wait for that.
    fn clears_for_one(&mut self, now: Monotonic, order: &[usize]) -> bool {
        if self.alone_since.is_none() && !self.queues.iter().any(Queue::has_lost_ones) {
            return false;
        }
        let is_recent = |attempt: &Attempt| now.since(attempt.began) < ALONE_FOR;
        let running = self.attempts.values().find(|attempt| attempt.company == Company::Alone);
        if running.is_some_and(is_recent) || self.requests.values().any(|request| request.company == Company::Alone) {
            return true;
        }
        let may_begin = running.is_none() && now >= self.takes_lost_from.max(self.alone_from);
        let waiting = order.iter().copied().find(|&action| {
            may_begin && !self.queues[action].candidates(Company::Alone).is_empty() && self.room_for(action) > 0
        });
        let Some(action) = waiting else {
            self.alone_since = None;
            return false;
        };
        self.alone_since.get_or_insert(now);
        if self.requests.is_empty() && !self.attempts.values().any(is_recent) {
            self.request(now, action, Company::Alone, 1);
        }
        true
    }

    /// Asks for at most `most` leases.
    fn request(&mut self, now: Monotonic, action: usize, company: Company, most: usize) {
        let mut wanted = self.room_for(action).min(most);
        while wanted > 0
            && let Some((candidates, count)) = self.queues[action].candidates(company).take(wanted)
        {
            wanted -= count;
            self.queues[action].slots_used += count;
            self.queues[action].leases_under_way += 1;
            self.first = (action + 1) % self.queues.len();
            let step = Step::Take {
                candidates: candidates.clone(),
                count: count as u32,
            };
            let request = Request {
                action,
                candidates,
                count,
                company,
                sent: now,
            };
            let ticket = self.submit(action, step);
            self.requests.insert(ticket, request);
        }
    }

    /// Renews the leases of each name and group in one transaction, unless they are very many.
    fn renew(&mut self, registry: &Registry, now: Monotonic) {
        let mut all = vec![BTreeMap::new(); self.queues.len()];
        self.renew_at = Monotonic::NEVER;
        for attempt in self.attempts.values().filter(|attempt| attempt.needs_renewals) {
            self.renew_at = now.plus(RENEW_EVERY);
            // Most attempts are over before they need it.
            if now.since(attempt.began) >= RENEW_EVERY / 2 {
                all[attempt.action].insert(attempt.id, (attempt.lease, attempt.argument_bytes));
            }
        }
        for (action, leases) in all.into_iter().enumerate() {
            for ids in by_group(registry, leases.keys().copied()) {
                let largest = ids.iter().map(|id| leases[id].1).fold(1, Ord::max);
                for ids in ids.chunks((LEASED_BYTES_MAX / largest).clamp(1, 4 * ACTIONS_IN_LEASE_MAX)) {
                    let step = Step::Renew(ids.iter().map(|id| (*id, leases[id].0)).collect());
                    let ticket = self.submit(action, step);
                    self.renewals.insert(ticket, now);
                }
            }
        }
    }

    fn next_ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn submit(&mut self, action: usize, step: Step) -> Ticket {
        let ticket = self.next_ticket();
        self.tasks.push(Task::Submit {
            ticket,
            action,
            step,
            after: Duration::ZERO,
        });
        ticket
    }

    /// Takes the result of a [`Task::Look`].
    pub fn on_survey(&mut self, registry: &Registry, now: Monotonic, action: usize, found: Result<Survey, Setback>) {
        let began = self.queues[action].reads_at.expect("a look is under way");
        self.on_call_ended(now, began, found.is_ok());
        let survey = match found {
            Ok(survey) => survey,
            Err(setback) => {
                self.queues[action].on_failed_look();
                return self.pause(now, action, &setback);
            }
        };
        let requested = self.requests.values().flat_map(|request| &request.candidates);
        let running = self.attempts.values().filter(|attempt| attempt.returned.is_none());
        let busy = BTreeSet::from_iter(requested.copied().chain(running.map(|attempt| attempt.id)));
        self.seed = self.seed.wrapping_add(1);
        self.queues[action].on_survey(registry, now, &survey, &busy, self.seed);
    }

    fn on_call_ended(&mut self, now: Monotonic, began: Monotonic, has_succeeded: bool) {
        if !has_succeeded || now > began.plus(RENEW_EVERY) {
            self.takes_lost_from = now.plus(RENEWAL_GRACE);
        }
    }

    fn pause(&mut self, now: Monotonic, action: usize, setback: &Setback) {
        let queue = &mut self.queues[action];
        queue.paused_until = now.plus(RETRY_PAUSE);
        let error = setback.text();
        if self.logged.replace(error.to_owned()).as_deref() != Some(error) {
            tracing::warn!(target: LOG_TARGET, action = queue.terms.name, error, "cannot lease actions; retrying");
        }
    }

    /// Takes the result of a [`Task::Submit`].
    pub fn on_submitted(
        &mut self,
        registry: &Registry,
        now: Monotonic,
        ticket: Ticket,
        result: Result<Vec<Lease>, Setback>,
    ) {
        if let Some(sent) = self.renewals.remove(&ticket) {
            self.on_call_ended(now, sent, result.is_ok());
        } else if let Some(request) = self.requests.remove(&ticket) {
            self.on_call_ended(now, request.sent, result.is_ok());
            self.on_leases(registry, now, &request, result);
        } else {
            self.on_reported(now, ticket, result.map(drop));
        }
    }

    fn on_leases(
        &mut self,
        registry: &Registry,
        now: Monotonic,
        request: &Request,
        result: Result<Vec<Lease>, Setback>,
    ) {
        let action = request.action;
        self.queues[action].slots_used -= request.count;
        self.queues[action].leases_under_way -= 1;
        let leases = match result {
            Ok(leases) => leases,
            Err(setback) => return self.pause(now, action, &setback),
        };
        assert!(leases.len() <= request.count, "more leases than were asked for");
        self.logged = None;
        let queue = &mut self.queues[action];
        queue.slots_used += leases.len();
        if leases.len() == request.count {
            let last = leases.last().map(|lease| lease.id);
            let rest = request.candidates.rsplit(|id| Some(*id) == last).next();
            let candidates = queue.candidates(request.company);
            candidates.give_back(registry, rest.unwrap_or_default());
        }
        let attempts_max = queue.terms.attempts;
        for lease in leases {
            let attempt = Attempt {
                action,
                id: lease.id,
                lease: lease.number,
                argument_bytes: lease.arguments.as_bytes().len(),
                company: request.company,
                began: now,
                needs_renewals: lease.attempt < attempts_max,
                returned: None,
            };
            if attempt.needs_renewals {
                self.renew_at = self.renew_at.min(request.sent.plus(RENEW_EVERY));
            }
            let ticket = self.next_ticket();
            self.attempts.insert(ticket, attempt);
            self.tasks.push(Task::Run { ticket, action, lease });
        }
    }

    /// Takes the result of a [`Task::Run`].
    pub fn on_returned(&mut self, now: Monotonic, ticket: Ticket, report: Report) {
        let attempt = self.attempts.get_mut(&ticket).expect("the attempt runs");
        let queue = &mut self.queues[attempt.action];
        queue.slots_used -= 1;
        if let Some(error) = report.error() {
            let (action, id) = (queue.terms.name, attempt.id);
            tracing::warn!(target: LOG_TARGET, action, %id, error, "an attempt at an action failed");
        }
        attempt.returned = Some(Returned {
            at: now,
            report,
            delivery: Delivery::Call,
        });
        // Other work that waits gets at least half of the time.
        if attempt.company == Company::Alone
            && let Some(since) = self.alone_since
            && self.queues.iter().any(|queue| queue.has_ordinary_work)
        {
            self.alone_from = now.plus(now.since(since));
        }
        self.report(ticket, Duration::ZERO);
    }

    /// Submits the report of an attempt. A second commit of it changes nothing.
    fn report(&mut self, ticket: Ticket, after: Duration) {
        let attempt = &self.attempts[&ticket];
        let returned = attempt.returned.as_ref().expect("the function has returned");
        let report = returned.report.clone();
        let step = Step::End {
            retry_after: report.retry_after,
            report,
            took: returned.at.since(attempt.began),
            delivery: returned.delivery,
        };
        self.tasks.push(Task::Submit {
            ticket,
            action: attempt.action,
            step,
            after,
        });
    }

    fn on_reported(&mut self, now: Monotonic, ticket: Ticket, result: Result<(), Setback>) {
        let attempt = self.attempts.get_mut(&ticket).expect("the report is under way");
        let Err(setback) = result else {
            self.attempts.remove(&ticket);
            return;
        };
        let returned = attempt.returned.as_mut().expect("the function has returned");
        // `then` may be the cause of a refusal or a timeout too, as when it needs an unfinished
        // index.
        let failed = std::mem::replace(&mut returned.delivery, Delivery::Job);
        if matches!(setback, Setback::Passing(_)) && now.since(returned.at) < REPORT_WITHIN {
            self.report(ticket, RETRY_PAUSE);
        } else if failed == Delivery::Call {
            self.report(ticket, Duration::ZERO);
        } else {
            let (action, id, error) = (self.queues[attempt.action].terms.name, attempt.id, setback.text());
            tracing::warn!(target: LOG_TARGET, action, %id, error, "cannot commit the result of an action; it may run again");
            self.attempts.remove(&ticket);
        }
    }
}
