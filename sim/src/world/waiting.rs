//! The client whose calls have to wait: for a migration that a deploy brings, and for the jobs of
//! `delete_later`. No call may see half a migration, and no message may be lost that was delivered
//! after the inbox was emptied. A run ends only when a last call has got past both.
//!
//! Its tables are its own, and the stall monitor does not hear of its calls. So the workload never
//! waits for this work, and an outcome here hides no stall.

mod program;

pub(crate) use program::{Unit, register};

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use plimsoll::time::Timestamp;
use plimsoll::transaction::{Abort, Outcome};
use plimsoll_core::transaction::Settlement;
use plimsoll_engine::client::output_as;
use plimsoll_engine::engine::{Answer, Report};
use plimsoll_protocol::Input;
use plimsoll_protocol::host::News;
use plimsoll_workload::random::{Seed, Stream};

use super::caller::Caller;
use super::host::Host;
use super::outcome::Rule;
use super::outside::Outside;
use super::site::{PATIENCE_US, Site};
use super::{Phase, Release, World};
use crate::port::Clients;
use program::{CENTS, EUROS, Inbox, MAIL, PRICES, Perform, Prices, ROWS, Seen, Task};

/// The longest pause between emptying the inbox and filling it again. Each round writes some hundred
/// rows on every replica.
const PAUSE_US_MAX: u64 = 8_000_000;

/// What the nodes have for this client.
#[derive(Default)]
pub(super) struct ForWaitingClient {
    pub(super) answers: Vec<(u64, Answer)>,
    /// The records that were void because they had to wait. Every replica reports them.
    held_up: BTreeSet<Timestamp>,
}

pub(super) struct WaitingClient {
    random: Stream,
    /// The task that is repeated until it commits; `None` after the last one.
    task: Option<Task>,
    /// The number of its latest attempt, and when the next one is due.
    attempt: u64,
    due_us: u64,
    last_call: u64,
    /// The operator deploys only after this, so that the migration finds rows.
    is_stocked: Rc<Cell<bool>>,
    is_migrated: bool,
}

impl WaitingClient {
    pub(super) fn is_done(&self) -> bool {
        self.task.is_none()
    }

    fn send(&mut self, site: &mut Site<'_>, machine: usize, task: Task) -> bool {
        let (host, mut id) = (&mut site.hosts[machine], [0; 10]);
        self.random.fill(&mut id);
        self.last_call += 1;
        // Both builds take the same arguments under this name.
        let Some(call) = host.program_submission(site.time_us, id, &Perform::<false> { task }) else {
            return false;
        };
        host.call_as(site.time_us, Caller::Waiting(self.last_call), call, site.outside);
        true
    }

    fn send_anywhere(&mut self, site: &mut Site<'_>, task: Task) {
        let machine = site.any_member(&mut self.random);
        self.send(site, machine, task);
    }

    fn attempt(&mut self, site: &mut Site<'_>, task: Task) {
        let machine = site.any_member(&mut self.random);
        if !self.send(site, machine, task) {
            return;
        }
        self.attempt = self.last_call;
        self.due_us = site.time_us + PATIENCE_US;
        if task == Task::Empty {
            // On a LAN the job has ended by the next sample, so only these can come before it.
            self.send(site, machine, Task::Deliver);
            self.send_anywhere(site, Task::Deliver);
        }
    }

    fn on_answer(&mut self, site: &mut Site<'_>, call: u64, answer: &Answer) {
        let seen = match answer {
            Answer::Settled(settlement, _) => self.check(site, &settlement.outcome),
            _ => false,
        };
        if call != self.attempt {
            return;
        }
        self.due_us = site.time_us;
        if !seen {
            return;
        }
        self.is_stocked.set(true);
        if self.task == Some(Task::Empty) {
            self.due_us += self.random.below(PAUSE_US_MAX);
        }
        self.task = match self.task {
            Some(Task::Fill) => Some(Task::Empty),
            Some(Task::Review) | None => None,
            Some(_) => Some(Task::Fill),
        };
    }

    /// Checks what a call has seen. Returns whether it has committed.
    fn check(&mut self, site: &mut Site<'_>, outcome: &Outcome) -> bool {
        let seen = match output_as::<Seen>(outcome).expect("both builds have this output") {
            Ok(seen) => seen,
            // The id has the time of a clock that may be wrong.
            Err(Abort::Expired { .. } | Abort::FromFuture { .. }) => return false,
            Err(abort) => {
                let what = format!("a call beside a migration or `delete_later` was aborted: {abort}");
                site.hosts[0].breach(Rule::Conduct, what);
                return false;
            }
        };
        if let Some(prices) = seen.prices {
            self.check_prices(site, prices);
        }
        if let Some(inbox) = seen.inbox {
            check_inbox(site, inbox);
        }
        true
    }

    fn check_prices(&mut self, site: &mut Site<'_>, prices: Prices) {
        let is_right = match prices.expected {
            // This build may have returned after the migration.
            Unit::Euros => [None, Some(EUROS), Some(CENTS)].contains(&prices.first),
            Unit::Cents => prices.first == Some(CENTS),
        };
        if !is_right || prices.first != prices.last {
            let what = format!("a call has seen a half-migrated table: {prices:?}");
            site.hosts[0].breach(Rule::Conduct, what);
        } else if prices.first == Some(CENTS) && !self.is_migrated {
            self.is_migrated = true;
            *site.outside.faults.entry("migration").or_default() += 1;
        }
    }
}

fn check_inbox(site: &mut Site<'_>, inbox: Inbox) {
    let Inbox { delivered, kept, .. } = inbox;
    if kept != delivered {
        let what = format!("`delete_later` has lost later rows: {kept} of {delivered} are left");
        site.hosts[0].breach(Rule::Conduct, what);
    }
    if inbox.is_emptied && kept >= ROWS {
        *site.outside.faults.entry("deletion-by-job").or_default() += 1;
    }
}

impl Outside {
    /// Counts the records that a migration or a deletion has made void.
    pub(super) fn count_waits(&mut self, report: &Report) {
        let (Some(own), Report::News { news, .. }) = (&mut self.for_waiting_client, report) else {
            return;
        };
        let settlements = news.iter().flat_map(|(_, news)| -> &[Settlement] {
            match news {
                News::Node(Input::Evaluated(evaluated)) => &evaluated.settlements,
                News::Ended(settlements) => settlements,
                _ => &[],
            }
        });
        for settlement in settlements {
            let Outcome::Aborted(Abort::Void { index: Some(table), .. }) = &settlement.outcome else {
                continue;
            };
            let kind = match table {
                table if table == PRICES.name() => "wait-for-migration",
                table if table == MAIL.name() => "wait-for-deletion",
                _ => continue,
            };
            if own.held_up.insert(settlement.record) {
                *self.faults.entry(kind).or_default() += 1;
            }
        }
    }
}

impl<C: Clients> World<C> {
    /// The nodes begin with the first release, and get the second, which has the migration.
    pub(crate) fn add_waiting_client(&mut self, releases: [Release; 2], seed: Seed) {
        let is_stocked = Rc::new(Cell::new(false));
        let may_deploy = Rc::clone(&is_stocked);
        self.keep_up_tables();
        self.deploy_in_turns(
            releases.into(),
            true,
            seed.stream("waiting.deploy"),
            Box::new(move || may_deploy.get()),
        );
        self.deploy_only_once();
        self.outside.for_waiting_client = Some(ForWaitingClient::default());
        self.waiting_client = Some(WaitingClient {
            random: seed.stream("waiting"),
            task: Some(Task::Stock),
            attempt: 0,
            due_us: 0,
            last_call: 0,
            is_stocked,
            is_migrated: false,
        });
    }

    pub(super) fn step_waiting_client(&mut self, time_us: u64) {
        let Some(for_client) = &mut self.outside.for_waiting_client else {
            return;
        };
        let answers = std::mem::take(&mut for_client.answers);
        let is_front = |place: &usize| self.outside.topology.is_front(*place);
        let members = Vec::from_iter(self.members().map(Host::place).filter(is_front));
        let has_deploy_begun = self.has_deploy_begun();
        let own = self.waiting_client.as_mut().expect("it has asked for these answers");
        let site = &mut Site {
            hosts: &mut self.hosts,
            outside: &mut self.outside,
            members,
            time_us,
        };
        for (call, answer) in answers {
            own.on_answer(site, call, &answer);
        }
        let has_load = matches!(self.phase, Phase::Load | Phase::Tail);
        if !has_load && own.task.is_some_and(|task| task != Task::Review) {
            own.task = Some(Task::Review);
            own.attempt = 0;
            own.due_us = time_us;
        }
        if !site.members.is_empty() {
            if let Some(task) = own.task.filter(|_| own.due_us <= time_us) {
                own.attempt(site, task);
            }
            if has_load && has_deploy_begun && !own.is_migrated {
                own.send_anywhere(site, Task::Audit);
            }
        }
        self.look_for_the_end();
    }
}
