//! A node's upkeep of its tables and failed jobs, which runs the library's machine for that.

use std::sync::Arc;

use plimsoll::id::TransactionId;
use plimsoll::key::Value;
use plimsoll::thunk::Registry;
use plimsoll::transaction::{Abort, Outcome, ThunkId};
use plimsoll_core::table::own::{Findings, OwnTable};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_engine::client;
use plimsoll_engine::client::tables::{Chore, Upkeep};
use plimsoll_engine::engine::{Answer, Call, Input, Page};

use super::super::caller::Caller;
use super::super::event::content_of;
use super::super::outside::Outside;
use super::Host;

/// A chore that has no answer after this long has failed.
const PATIENCE_US: u64 = 2_000_000;

pub(super) struct Keeper {
    upkeep: Upkeep,
    /// The number of the last call, and whether that is a declaration.
    call: u64,
    is_declaring: bool,
    /// When to take the next chore.
    due_us: u64,
}

impl Keeper {
    fn new(registry: &Registry) -> Self {
        Self {
            upkeep: Upkeep::new(Arc::new(registry.clone())),
            call: 0,
            is_declaring: false,
            due_us: 0,
        }
    }
}

impl Host {
    /// Begins the next chore, unless the last one is under way.
    pub(in crate::world) fn keep_up(&mut self, time_us: u64, outside: &mut Outside) -> Option<()> {
        let (now, is_of_cluster) = (self.clock.now(time_us), self.is_of_cluster(outside));
        let running = self.running.as_mut().filter(|_| is_of_cluster)?;
        let registry = running.engine.registry();
        let keeper = running.keeper.get_or_insert_with(|| Keeper::new(registry));
        (keeper.due_us <= time_us).then_some(())?;
        let (_, rollout) = running.engine.rollout(now);
        // An embedded database has no build, and declares its tables while it opens.
        let build = content_of(&rollout.own?);
        (keeper.call, keeper.due_us) = (keeper.call + 1, time_us + PATIENCE_US);
        let mut random = [0; 10];
        random[..8].copy_from_slice(&content_of(&(self.machine as u64, time_us)).to_le_bytes());
        let submit = |(thunk, arguments): (ThunkId, Value)| {
            let id = TransactionId::from_parts(now.wall.unix_millis(), random);
            let transaction = client::admit_call(registry, id, &thunk, &arguments).ok()?;
            let ticket = running.gate.enter().ok()?;
            Some(Call::Submit {
                transaction,
                ticket,
                partition: None,
            })
        };
        if keeper.upkeep.awaits_level() {
            keeper.upkeep.on_level(running.engine.level());
        }
        let chore = keeper.upkeep.next(rollout.active.as_deref(), |_| false);
        keeper.is_declaring = matches!(chore, Chore::Declare(..));
        let call = match chore {
            Chore::Read(mode, query) => Call::Read { mode, query },
            Chore::Declare(table) => submit(
                OwnTable {
                    table,
                    build,
                    program: build,
                }
                .declaration(Findings::default()),
            )?,
            Chore::Wake(wake) => submit((ThunkId::of::<Administer>(), client::arguments(&wake).ok()?))?,
            Chore::Rest(pause) => {
                keeper.due_us = time_us + pause.as_micros() as u64;
                return None;
            }
        };
        let input = Input::Call(Caller::Upkeep(keeper.call), call);
        self.step(time_us, outside.prices.call, input, outside);
        Some(())
    }

    pub(super) fn on_chore_ended(&mut self, call: u64, answer: Answer, outside: &mut Outside) {
        let keeper = self.running.as_mut().and_then(|running| running.keeper.as_mut());
        let Some(keeper) = keeper.filter(|keeper| keeper.call == call) else {
            return;
        };
        keeper.due_us = 0;
        let outcome = match answer {
            Answer::Rows(Ok(Page { found, end: None, .. }), _) => return keeper.upkeep.on_rows(&found),
            Answer::Settled(settlement, _) => settlement.outcome,
            _ => return,
        };
        let kind = match (keeper.is_declaring, outcome) {
            (true, outcome @ (Outcome::Committed(_) | Outcome::Aborted(Abort::Refused(_)))) => {
                keeper.upkeep.on_declared(matches!(outcome, Outcome::Committed(_)));
                "table-declared"
            }
            (true, _) => return,
            (false, _) => {
                keeper.upkeep.on_woken();
                "jobs-woken"
            }
        };
        *outside.faults.entry(kind).or_default() += 1;
    }
}
