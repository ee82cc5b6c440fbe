//! Thunks without declared keys, and the indexes of tables, under simulated faults.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use plimsoll::Staging;
use plimsoll::prelude::*;
use plimsoll::table::IndexedTable;
use plimsoll::time::Hlc;
use plimsoll_sim::Kit;
use plimsoll_sim::kit::{CallEnd, State};
use serde::{Deserialize, Serialize};

use crate::some_of;

const PLACES: u64 = 10;

/// Which place follows on each; the next number where nothing is written.
const NEXT: Table<u64, u64> = Table::new("next");

fn next(tx: &mut Evaluation<'_>, place: u64) -> Result<u64, Abort> {
    Ok(NEXT.get(tx, place)?.unwrap_or((place + 1) % PLACES))
}

/// Follows the ring of places three times, and puts one of them behind the next one. Every key but
/// the first follows from what is read.
#[thunk]
fn turn(tx: &mut Evaluation<'_>, first: u64) -> Result<(), Abort> {
    let second = next(tx, first)?;
    let third = next(tx, second)?;
    let fourth = next(tx, third)?;
    NEXT.put(tx, first, &third)?;
    NEXT.put(tx, second, &fourth)?;
    NEXT.put(tx, third, &second)
}

/// All places are still in one ring.
fn is_one_ring(state: &State<'_>) -> Result<(), String> {
    let next = |place: u64| match state.get(&NEXT.key(place)) {
        Some(value) => NEXT
            .decode_value(&NEXT.key(place), value)
            .map_err(|error| error.to_string()),
        None => Ok((place + 1) % PLACES),
    };
    let (mut place, mut seen) = (0, BTreeSet::new());
    while seen.insert(place) {
        place = next(place)?;
    }
    match seen.len() as u64 == PLACES {
        true => Ok(()),
        false => Err(format!("the ring through the first place has {} places", seen.len())),
    }
}

fn ring(clients: usize) -> Kit {
    // None gives up: it is to be shown that all come to an end.
    let staging = Staging {
        runs_max: 10_000,
        ..Staging::default()
    };
    Kit::new()
        .clients(clients)
        .staging(staging)
        .workload(|random| turn(random.below(PLACES)))
        .invariant("one ring", is_one_ring)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct User {
    email: u8,
    cities: BTreeSet<u8>,
    ends: Option<Hlc>,
}

const BY_CITY: Table<(u8, u64), ()> = Table::new("users.by-city");
const BY_EMAIL: Table<u8, u64> = Table::new("users.by-email");
const ENDS: Table<(Hlc, u64), ()> = Table::new("users.ends");
const USERS: IndexedTable<u64, User> = Table::new("users").indexed(|id, user: &User, entries| {
    user.cities.iter().for_each(|city| entries.add(BY_CITY, (*city, id)));
    entries.unique(BY_EMAIL, user.email, &id);
    if let Some(ends) = user.ends {
        entries.ends(ENDS, ends, id);
    }
});

#[thunk]
fn save(tx: &mut Evaluation<'_>, id: u64, user: &User) -> Result<(), Abort> {
    USERS.put(tx, id, user)
}

/// For a part of a second.
#[thunk]
fn visit(tx: &mut Evaluation<'_>, id: u64, email: u8) -> Result<(), Abort> {
    let ends = Some(tx.now().hlc.plus(Duration::from_millis(300)));
    let cities = BTreeSet::from([email]);
    USERS.put(tx, id, &User { email, cities, ends })
}

/// Counts the visitors, none of whom may have ended.
#[thunk]
fn count_visitors(tx: &mut Evaluation<'_>) -> Result<usize, Abort> {
    let now = tx.now().hlc;
    let users = USERS.scan(tx, &USERS.all(), 100, Direction::Forward)?;
    for (id, user) in &users {
        assert!(user.ends.is_none_or(|ends| ends > now), "{id} has ended, and is seen");
    }
    Ok(users.iter().filter(|(_, user)| user.ends.is_some()).count())
}

#[thunk]
fn leave(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    USERS.delete(tx, id)
}

/// The indexes hold what the rows say, and nothing else.
fn indexes_agree(state: &State<'_>) -> Result<(), String> {
    let keys = |range| -> Vec<Key> { state.range(&range).map(|(key, _)| key.clone()).collect() };
    let (mut cities, mut emails, mut ends) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (key, value) in state.range(&USERS.all()) {
        let (id, user) = USERS.decode_row(key, value).map_err(|error| error.to_string())?;
        cities.extend(user.cities.iter().map(|city| BY_CITY.key((*city, id))));
        ends.extend(user.ends.map(|_| id));
        if !emails.insert(BY_EMAIL.key(user.email)) {
            return Err(format!("two users have the address {}", user.email));
        }
    }
    let found = (keys(BY_CITY.all()), keys(BY_EMAIL.all()));
    let due = (
        cities.into_iter().collect::<Vec<_>>(),
        emails.into_iter().collect::<Vec<_>>(),
    );
    let ending = keys(ENDS.all())
        .iter()
        .map(|key| ENDS.decode_key(key).map(|(_, id)| id))
        .collect::<Result<_, _>>();
    if ending.as_ref() != Ok(&ends) {
        return Err(format!("the rows {ends:?} end, and there are ends of {ending:?}"));
    }
    match found == due {
        true => Ok(()),
        false => Err(format!("the rows say {due:?}, and the indexes hold {found:?}")),
    }
}

fn users() -> Kit {
    // An end is swept up to eight seconds later.
    Kit::new()
        .seconds(10)
        .weighted(3, |random| {
            let email = random.below(12) as u8;
            let cities = (0..4).filter(|_| random.chance(0.4)).collect();
            save(
                random.below(8),
                User {
                    email,
                    cities,
                    ends: None,
                },
            )
        })
        .weighted(1, |random| visit(random.below(8), random.below(12) as u8))
        .weighted(1, |random| {
            // These are seldom written again before they are swept.
            let id = 12 + random.below(80);
            visit(id, id as u8)
        })
        .weighted(1, |_| count_visitors())
        .weighted(1, |random| leave(random.below(8)))
        .invariant("indexes agree with their table", indexes_agree)
}

#[test]
fn a_ring_stays_one_though_its_keys_are_found() {
    let passed = ring(6).swarm_faults().seeds(1..=4).run();
    assert!(passed.committed > 200, "{passed:?}");
}

#[test]
fn on_ten_hot_keys_every_one_of_many_clients_comes_to_an_end() {
    let passed = ring(64).seconds(2).seeds([1]).run();
    assert!(passed.committed > 200, "{passed:?}");
}

#[test]
fn indexes_agree_with_their_table_in_every_snapshot() {
    let visitors = Rc::new(Cell::new(0));
    let count = Rc::clone(&visitors);
    let kit = users().at_end("visitors are counted", move |_, told| {
        for call in told.of::<CountVisitors>() {
            if let CallEnd::Committed { output, .. } = call.end {
                count.set(count.get() + output);
            }
        }
        Ok(())
    });
    let passed = kit.swarm_faults().seeds(1..=4).run();
    assert!(passed.committed > 200 && visitors.get() > 0, "{visitors:?}: {passed:?}");
}

#[test]
#[ignore = "takes minutes: `cargo test --release -p plimsoll-sim --test all found:: -- --ignored --nocapture`"]
fn five_hundred_seeds_of_each() {
    for (name, kit) in [("ring", ring(12)), ("users", users())] {
        let passed = kit.swarm_faults().seeds(some_of(1..501)).run();
        println!("{name}: {passed:?}");
    }
}
