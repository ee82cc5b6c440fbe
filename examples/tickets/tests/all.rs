//! The shop under simulated crashes, partitions, failing disks and wrong clocks, and a captured bug.

use plimsoll::action::ActionError;
use plimsoll::capture::Capture;
use plimsoll::prelude::*;
use plimsoll::schedule::{JOBS, Job};
use plimsoll::table::Number;
use plimsoll_sim::Kit;
use plimsoll_sim::kit::{CallEnd, State};
use tickets::{Charge, CoolDown, DEMAND, Give, HOLD_LASTS, Hold, SEATS, Sell, Ticket, check_out, registry, reserve};

#[test]
fn no_seat_is_sold_twice() {
    Kit::new()
        .swarm_faults()
        .clients(3)
        .seconds(HOLD_LASTS.as_secs_f64() + 5.0)
        .registry(registry().unwrap())
        .action::<Charge>(|call, run, _| match call.seat {
            13 => Err(ActionError::Fail("declined".into())),
            _ => Ok(run.key().to_owned()),
        })
        .workload(|random| {
            let (seat, customer) = order(random.bits());
            reserve(seat, customer)
        })
        .staged(|random| {
            let (seat, customer) = order(random.bits());
            move |stage| check_out(stage, seat, customer.clone(), String::new())
        })
        .invariant("a sold seat is not held", sold_seats_are_not_held)
        .invariant("the price will come down again", each_demand_has_its_job)
        .at_end("each buyer has the ticket", |state, told| {
            let mut sales = told.of::<Sell>();
            sales.retain(|sale| matches!(sale.end, CallEnd::Committed { .. }) && sale.submitted.seat != 13);
            assert!(!sales.is_empty());
            let tickets = state.all_as::<Ticket>(Ticket::TABLE.name())?;
            assert!(tickets.iter().any(|(_, ticket)| ticket.receipt.is_some()));
            for Sell { seat, customer, .. } in sales.into_iter().map(|sale| sale.submitted) {
                let ticket = state.get_as::<Ticket>(&Ticket::TABLE.key(seat))?;
                assert_eq!(ticket.map(|ticket| ticket.customer), Some(customer));
            }
            Ok(())
        })
        .seeds(1..=3)
        .run();
}

#[test]
#[cfg_attr(not(feature = "sold-at"), should_panic(expected = "Panicked"))]
fn a_long_name_is_cut_between_two_letters() {
    let capture = Capture::load("tests/long-name.json").unwrap();
    let replay = capture.replay(&registry().unwrap()).unwrap();
    replay.output::<Give>().unwrap();
}

/// Draws a seat, and one of the three customers who want it.
fn order(bits: u64) -> (u32, String) {
    let seat = 1 + bits as u32 % SEATS;
    (seat, format!("customer {}", u64::from(seat) + (bits >> 32) % 3))
}

fn sold_seats_are_not_held(state: &State<'_>) -> Result<(), String> {
    let has = |key| state.get(&key).is_some();
    match (1..=SEATS).find(|&seat| has(Hold::TABLE.key(seat)) && has(Ticket::TABLE.key(seat))) {
        Some(seat) => Err(format!("seat {seat} is both")),
        None => Ok(()),
    }
}

fn each_demand_has_its_job(state: &State<'_>) -> Result<(), String> {
    let demand = state.get_as::<Number>(&DEMAND.key(()))?.unwrap_or_default();
    let jobs = state.all_as::<Job>(JOBS.name())?;
    let cooling = jobs.iter().filter(|(_, job)| job.name == CoolDown::NAME);
    assert_eq!(demand.0, cooling.count() as i64);
    Ok(())
}
