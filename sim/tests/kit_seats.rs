//! Clients that remember, and a subtle mistake: seats are held for 900 ms, and one that is taken
//! over after that time is counted twice. `docs/guide/testing.md` tells of it.

use plimsoll::prelude::*;
use plimsoll_sim::Kit;
use plimsoll_sim::kit::{CallEnd, Memory, State, Stream, sometimes};
use serde::{Deserialize, Serialize};

const HOLD_MS: u64 = 900;
const COUNTED: &str = "`taken` is the number of seats that are held or sold";

const SEATS: Table<u64, Seat> = Table::new("seats");
const TAKEN: Table<(), usize> = Table::new("taken");

#[derive(Debug, Serialize, Deserialize)]
enum Seat {
    Held { customer: u64, until: u64 },
    Sold { customer: u64 },
}

/// Gives a customer a free seat, or one that another held for too long. Returns what it was before.
fn take(tx: &mut Evaluation<'_>, seat: u64, customer: u64) -> Result<Option<Seat>, Abort> {
    let (now, before) = (tx.now().hlc.unix_millis(), SEATS.get(tx, seat)?);
    match before {
        Some(Seat::Held {
            customer: holder,
            until,
        }) if holder != customer && until <= now => sometimes("taken over", true),
        Some(_) => return Err(Abort::Refused("the seat is not free".into())),
        None => {}
    }
    let until = now + HOLD_MS;
    SEATS.put(tx, seat, &Seat::Held { customer, until })?;
    Ok(before)
}

fn count(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let taken = TAKEN.get(tx, ())?.unwrap_or(0);
    TAKEN.put(tx, (), &(taken + 1))
}

/// The mistake: it counts a seat that was counted before.
#[thunk(writes(SEATS.key(seat), TAKEN.key(())))]
fn hold(tx: &mut Evaluation<'_>, seat: u64, customer: u64) -> Result<u64, Abort> {
    take(tx, seat, customer)?;
    count(tx)?;
    Ok(seat)
}

#[thunk(writes(SEATS.key(seat), TAKEN.key(())))]
fn mended_hold(tx: &mut Evaluation<'_>, seat: u64, customer: u64) -> Result<u64, Abort> {
    if take(tx, seat, customer)?.is_none() {
        count(tx)?;
    }
    Ok(seat)
}

#[thunk(writes(SEATS.key(seat)))]
fn buy(tx: &mut Evaluation<'_>, seat: u64, customer: u64) -> Result<(), Abort> {
    match SEATS.get(tx, seat)? {
        Some(Seat::Held { customer: holder, .. }) if holder == customer => {
            sometimes("sold", true);
            SEATS.put(tx, seat, &Seat::Sold { customer })
        }
        _ => Err(Abort::Refused("the customer does not hold the seat".into())),
    }
}

fn counted(state: &State<'_>) -> Result<(), String> {
    let seats = state.range(&SEATS.all()).count();
    match state.get_as::<usize>(&TAKEN.key(()))?.unwrap_or(0) {
        taken if taken == seats => Ok(()),
        taken => Err(format!("taken is {taken}, seats held or sold: {seats}")),
    }
}

/// Buys the seat that this client has just been given.
fn buy_mine<H: Thunk<Output = u64>>(_: &mut Stream, memory: &Memory<'_>) -> Option<Buy> {
    match memory.last::<H>()?.end {
        CallEnd::Committed { output: seat, .. } => Some(buy(seat, memory.client())),
        CallEnd::Nothing(_) | CallEnd::Unknown => None,
    }
}

/// Customers hold seats, and buy three of four.
fn theatre<H: Thunk<Output = u64>>(hold: fn(u64, u64) -> H) -> Kit {
    Kit::new()
        .table(SEATS)
        .table(TAKEN)
        .remembering(1, move |random, memory| Some(hold(random.below(40), memory.client())))
        .remembering(3, buy_mine::<H>)
        .invariant(COUNTED, counted)
}

#[test]
fn the_mistake_is_found_shrunk_and_shown() {
    let failed = theatre(hold).swarm_faults().check().unwrap_err();
    println!("{failed}");
    assert_eq!((failed.checks.len(), &failed.checks[0].0[..]), (1, COUNTED));
    assert!(failed.transactions_drawn > 30 && (2..=10).contains(&failed.transactions));
    let page = std::fs::read_to_string(failed.page.unwrap()).unwrap();
    let (_, breaking) = page.split_once("class=\"step breaks\"").unwrap();
    let (breaking, database) = breaking.split_once("</section>").unwrap();
    assert_eq!(
        breaking.matches("<td>Held { customer: ").count(),
        2,
        "before and after: {breaking}"
    );
    assert!(
        breaking.contains("until: &lt;time ") && breaking.contains("<td>taken</td>"),
        "{breaking}"
    );
    assert!(database.contains("<td>seats[") && !page.contains("\\x"), "{page}");
}

#[test]
fn the_mended_thunk_passes_although_seats_are_taken_over() {
    let kit = theatre(mended_hold).swarm_faults().seeds(1..=3);
    kit.sometimes("taken over").sometimes("sold").run();
}

#[test]
fn a_smaller_run_keeps_what_a_client_must_remember() {
    // This write alone breaks the rule, but a client makes it only after a hold.
    let kit = theatre(mended_hold).remembering(1, |random, memory| {
        buy_mine::<MendedHold>(random, memory).and(TAKEN.putting((), &1_000).ok())
    });
    let failed = kit.seconds(2).check().unwrap_err();
    assert_eq!((failed.transactions, failed.clients), (2, 1), "{failed}");
}

#[test]
fn a_client_remembers_its_own_calls_in_their_order_and_rests_when_it_has_nothing_to_do() {
    let kit = Kit::new().clients(4).seconds(2).remembering(1, |_, memory| {
        let (calls, first) = (memory.of::<MendedHold>(), memory.client() * 10);
        for (call, seat) in calls.iter().zip(first..) {
            assert!(matches!(call.end, CallEnd::Committed { output, .. } if output == seat));
        }
        (calls.len() < 3).then(|| mended_hold(first + calls.len() as u64, memory.client()))
    });
    let passed = kit.seeds(1..=2).run();
    assert_eq!((passed.committed, passed.commits_per_s), (2 * 4 * 3, 6.0));
}
