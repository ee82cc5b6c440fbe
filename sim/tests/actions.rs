//! Actions in the test kit. `everything.rs` adds the same payments to its swarm.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use plimsoll::action::{ACTIONS, Action, ActionError, ActionId, Failed, Run, action};
use plimsoll::prelude::*;
use plimsoll::schedule::{JOBS, Job};
use plimsoll_sim::Kit;
use plimsoll_sim::kit::{State, sometimes};

/// The payments of each customer that have no result yet. Each result counts one down.
const UNPAID: Table<u64, i64> = Table::new("unpaid");
const LAST: Table<u64, ActionId> = Table::new("last-payment");

#[action(attempts = 3, timeout = "100ms", backoff = "100ms", then = collected)]
async fn collect(_: Run<'_, ()>, customer: u64) -> Result<u64, ActionError> {
    Ok(customer)
}

fn add(tx: &mut Evaluation<'_>, customer: u64, change: i64) -> Result<(), Abort> {
    let unpaid = UNPAID.get(tx, customer)?.unwrap_or(0);
    UNPAID.put(tx, customer, &(unpaid + change))
}

/// Customer 0 is refused, and customer 1 tries to cancel the payment before.
#[thunk]
fn bill(tx: &mut Evaluation<'_>, customer: u64) -> Result<(), Abort> {
    add(tx, customer, 1)?;
    let id = collect(customer).enqueue(tx)?;
    match (customer, LAST.get(tx, customer)?) {
        (0, _) => return Err(Abort::Refused("no credit".into())),
        (1, Some(last)) if last.cancel(tx)? => add(tx, customer, -1)?,
        _ => {}
    }
    LAST.put(tx, customer, &id)
}

#[thunk]
fn collected(tx: &mut Evaluation<'_>, call: Collect, result: Result<u64, Failed>) -> Result<(), Abort> {
    sometimes("paid", result.is_ok());
    sometimes("not paid", result.is_err());
    add(tx, call.customer, -1)
}

fn each_payment_ends_once(state: &State<'_>) -> Result<(), String> {
    let unpaid: i64 = state.all_as::<i64>("unpaid")?.iter().map(|(_, count)| count).sum();
    let jobs = state.all_as::<Job>(JOBS.name())?;
    let deferred = jobs.iter().filter(|(_, job)| job.name == Collected::NAME).count();
    let mut pending = 0;
    for (key, row) in state.range(&ACTIONS.all()) {
        let action = ACTIONS.decode_value(key, row).map_err(|error| error.to_string())?;
        pending += usize::from(action.name == <Collect as Action>::NAME);
    }
    assert_eq!(unpaid, (pending + deferred) as i64);
    Ok(())
}

pub(crate) fn with_payments(kit: Kit) -> Kit {
    kit.registered(UNPAID)
        .registered(LAST)
        .weighted(2, |random| bill(random.below(5)))
        .action::<Collect>(|call, _, random| {
            assert_ne!(call.customer, 0, "an action of an aborted transaction has run");
            match random.below(10) {
                0 => Err(ActionError::Fail("declined".into())),
                1 | 2 => Err(ActionError::Retry("busy".into())),
                _ => Ok(call.customer),
            }
        })
        .invariant("each payment ends once", each_payment_ends_once)
}

/// An order is screened, and then charged at once. A job sends its receipt.
#[thunk]
fn place_order(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let number = tx.id().as_u128() as u64;
    screen(number).enqueue(tx)?;
    tx.schedule(tx.now().hlc.plus(Duration::from_millis(700)), &finish_order(number))
        .map(drop)
}

#[action(timeout = "100ms", backoff = "100ms", then = screened)]
async fn screen(_: Run<'_, ()>, number: u64) -> Result<u64, ActionError> {
    Ok(number)
}

#[thunk]
fn screened(tx: &mut Evaluation<'_>, call: Screen, _result: Result<u64, Failed>) -> Result<(), Abort> {
    provide(call.number, 1).enqueue(tx).map(drop)
}

#[thunk]
fn finish_order(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    provide(number, 2).enqueue(tx).map(drop)
}

#[action(timeout = "100ms", backoff = "100ms")]
async fn provide(_: Run<'_, ()>, number: u64, step: u8) -> Result<(u64, u8), ActionError> {
    Ok((number, step))
}

/// The idempotency key under which each step of each order has come.
pub(crate) type Provider = Rc<RefCell<BTreeMap<(u64, u8), String>>>;

pub(crate) fn with_orders(kit: Kit, provider: &Provider) -> Kit {
    let provider = Rc::clone(provider);
    kit.workload(|_| place_order())
        .thunk::<FinishOrder>()
        .action::<Screen>(|call, _, _| Ok(call.number))
        .action::<Provide>(move |call, run, _| {
            let (mut keys, asked) = (provider.borrow_mut(), (call.number, call.step));
            let first = keys.entry(asked).or_insert_with(|| run.key().to_owned()).clone();
            assert_eq!(first, run.key(), "{asked:?} has come under a second idempotency key");
            let sharing = keys.values().filter(|key| **key == first).count();
            assert_eq!(sharing, 1, "{asked:?} has come under a used idempotency key");
            Ok(asked)
        })
}

#[test]
fn each_result_is_committed_once_under_faults() {
    for kit in [Kit::new(), Kit::new().groups(2)] {
        let kit = with_payments(kit).sometimes("paid").sometimes("not paid");
        let passed = kit.swarm_faults().clients(4).seconds(4).seeds([1]).run();
        assert!(!passed.faults.contains_key("unregistered"));
    }
}

#[test]
fn the_kit_repeats_an_action_that_never_fails() {
    let kit = Kit::new().workload(|_| bill(2)).action::<Collect>(|_, run, _| {
        sometimes("repeated", run.attempt() > 1);
        Ok(0)
    });
    kit.sometimes("repeated").seconds(2).seeds([1]).run();
}

#[thunk]
fn bill_tomorrow(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.schedule(tx.now().hlc.plus(Duration::from_secs(86_400)), &bill(2))?;
    collect(2).enqueue(tx).map(drop)
}

#[test]
fn the_kit_reports_jobs_and_actions_that_are_not_registered() {
    let kit = || Kit::new().workload(|_| bill_tomorrow()).seconds(1).seeds([1]);
    assert_eq!(kit().run().faults["unregistered"], 2);
    assert_eq!(kit().thunk::<Bill>().run().faults["unregistered"], 1);
}
