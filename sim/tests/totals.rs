//! Totals and a reference are built and migrated while clients write and delete, under the faults
//! of the swarm. The kit compares them with the rows by itself. The swarm of `everything.rs` adds
//! deploys, rollbacks, restores and rebuilds.

use plimsoll::prelude::*;
use plimsoll::table::catalog::TABLES;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_sim::Kit;
use plimsoll_sim::kit::sometimes;
use serde::{Deserialize, Serialize};

/// The first rows are long, so that few of them make a build of several batches.
const FIRST_ROWS: u64 = 36;
const PADDING_BYTES: usize = 48 << 10;
const OWNERS: u32 = 4;

#[derive(Serialize, Deserialize, Row)]
#[row(table = "owners", key = id)]
struct Owner {
    id: u32,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "dues", key = id)]
struct Unsummed {
    id: u64,
    owner: u32,
    cents: i64,
    padding: Value,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "dues", key = id, total(cents, by = owner, ranked), total)]
struct Due {
    id: u64,
    #[row(references = Owner)]
    owner: u32,
    cents: i64,
    padding: Value,
}

#[thunk]
fn fill_dues(tx: &mut Evaluation<'_>, padding_bytes: usize) -> Result<(), Abort> {
    (0..OWNERS).try_for_each(|id| Owner { id }.save(tx))?;
    (0..FIRST_ROWS).try_for_each(|id| {
        let due = Unsummed {
            id,
            owner: id as u32 % OWNERS,
            cents: 100,
            padding: Value::new(vec![0; padding_bytes]),
        };
        due.save(tx)
    })
}

#[thunk]
fn owe(tx: &mut Evaluation<'_>, id: u64, owner: u32, cents: i64) -> Result<(), Abort> {
    let is_building = TABLES.get(tx, "dues")?.is_some_and(|table| table.building.is_some());
    sometimes("a write during the build", is_building);
    sometimes("a write after the build", !is_building);
    match cents {
        0 => return Due::TABLE.delete(tx, id),
        1 => return Due::TABLE.delete_later(tx, Due::TABLE.range(id..id + 2)),
        // During the build this would wait, and keep its client from writing.
        2 if !is_building => return Owner::TABLE.delete(tx, owner),
        3 if owner < OWNERS => return Owner { id: owner }.save(tx),
        _ => {}
    }
    let padding = Value::default();
    let saved = Due {
        id,
        owner,
        cents,
        padding,
    }
    .save(tx);
    sometimes("an owner is missing", saved.is_err());
    saved
}

fn add_interest(tx: &mut Evaluation<'_>, _: u64, due: Due) -> Result<(), Abort> {
    let cents = due.cents + 1;
    let padding = Value::default();
    Due { cents, padding, ..due }.save(tx)
}

fn dues(kit: Kit, padding_bytes: usize) -> Kit {
    let kit = kit.clients(3).setup(fill_dues(padding_bytes));
    let dues = Due::TABLE.migrating([("add-interest", add_interest)]).online();
    kit.registered(Owner::TABLE).registered(dues).workload(|random| {
        let owner = random.below(u64::from(OWNERS) + 1) as u32;
        owe(random.below(FIRST_ROWS + 4), owner, random.below(16) as i64 - 4)
    })
}

/// A release whose fees refer to their owners, and have these totals.
macro_rules! release {
    ($name:ident, $($totals:tt)*) => {
        pub(crate) mod $name {
            use super::*;

            #[derive(Serialize, Deserialize, Row)]
            #[row(table = "fees", key = id, $($totals)*)]
            struct Fee {
                id: u64,
                #[row(references = Owner)]
                owner: u32,
                cents: i64,
            }

            #[thunk(name = "fees.change")]
            fn change(tx: &mut Evaluation<'_>, id: u64, owner: u32, cents: i64) -> Result<(), Abort> {
                match cents {
                    0 => Fee::TABLE.delete(tx, id),
                    1 => Fee::TABLE.delete_later(tx, Fee::TABLE.range(id..id + 3)),
                    2 => Owner::TABLE.delete(tx, owner),
                    3 => Fee { id, owner, cents }.save(tx),
                    _ => {
                        Owner { id: owner }.save(tx)?;
                        Fee { id, owner, cents }.save(tx)
                    }
                }
            }

            pub(crate) fn with_totals(kit: Kit) -> Kit {
                kit.registered(Owner::TABLE).registered(Fee::TABLE).weighted(6, |random| {
                    let owner = random.below(OWNERS.into()) as u32;
                    change(random.below(10), owner, random.below(12) as i64 - 4)
                })
            }
        }
    };
}

release!(first, total(cents, by = owner), total(cents));
release!(second, total(cents, by = owner, ranked), total);

#[test]
fn totals_and_references_hold_under_faults() {
    for (kit, seeds) in [(Kit::new(), 0..3), (Kit::new().groups(2), 0..2)] {
        dues(kit.swarm_faults(), PADDING_BYTES)
            .sometimes("a write during the build")
            .sometimes("a write after the build")
            .sometimes("an owner is missing")
            .seeds(seeds)
            .run();
    }
}

#[test]
fn the_kit_notices_a_row_that_has_bypassed_its_totals() {
    let bypass = |_: &mut _| Administer::Load(vec![(Due::TABLE.key(3), None)]);
    let kit = dues(Kit::new(), 0).workload(bypass).seconds(1).seeds([1]);
    let failed = kit.check().unwrap_err().to_string();
    assert!(failed.contains("totals and references agree with the rows"), "{failed}");
}
