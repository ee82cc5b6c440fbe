//! TPC-C in the simulator, under the faults of a swarm, with its conditions of consistency: of
//! every snapshot, behind every transaction, on every replica in the end. The workload is that of
//! `plimsoll_workload::tpcc`.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

#[path = "tpcc/found.rs"]
mod found;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use plimsoll::client::staged::Staging;
use plimsoll::groups::Rule;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::thunk::{Evaluation, Refuse, Thunk};
use plimsoll::time::Timestamp;
use plimsoll::transaction::{Abort, Footprint};
use plimsoll_sim::Kit;
use plimsoll_sim::kit::{CallEnd, Passed, State, Stream, Told};
use plimsoll_workload::tpcc as workload;
use serde::{Deserialize, Serialize};
use workload::conditions::{CONDITIONS, Picture};
use workload::delivery::{Deliver, Delivery, Picked};
use workload::new_order::{NO_SUCH_ITEM, NewOrder};
use workload::order_status::{OrderStatus, ShowOrder};
use workload::payment::{NamedPayment, Payment};
use workload::schema::{self, HISTORY, ORDER, WAREHOUSE};
use workload::stock_level::{CountLow, StockLevel};
use workload::{Scale, Token, between, last_name};

/// What the data of the set-up are drawn of: the same with every seed of a kit.
const LOAD: u64 = 1;

/// How much there is, who calls, and what: the weight of each transaction.
#[derive(Clone, Copy)]
struct Size {
    scale: Scale,
    clients: usize,
    new_order: u32,
    payment: u32,
    named_payment: u32,
    delivery: u32,
    order_status: u32,
    stock_level: u32,
}

/// The standard's mix, in thousandths; payments are divided into those by number and those by name.
/// Small, so that transactions meet, and as each read of the kit is of everything.
const STANDARD: Size = Size {
    scale: Scale {
        warehouses: 2,
        districts: 2,
        customers: 6,
        items: 25,
        orders: 5,
    },
    clients: 6,
    new_order: 450,
    payment: 172,
    named_payment: 258,
    delivery: 40,
    order_status: 40,
    stock_level: 40,
};

/// One district, and as many that go in stages as there are new orders, which make them stale and
/// yield to no reservation.
const HOT: Size = Size {
    scale: Scale {
        warehouses: 1,
        districts: 1,
        ..STANDARD.scale
    },
    clients: 12,
    new_order: 300,
    payment: 100,
    named_payment: 100,
    delivery: 300,
    order_status: 100,
    stock_level: 100,
};

fn token(random: &mut Stream) -> Token {
    Token::from(random.bits()) << 64 | Token::from(random.bits())
}

/// What a kit shows.
struct Shown<'a, 's>(&'a State<'s>);

impl Picture for Shown<'_, '_> {
    fn within(&self, range: &KeyRange) -> Vec<(Key, Value)> {
        let entries = self.0.range(range);
        entries.map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

/// The data, and every condition as an invariant.
fn loaded(size: &Size) -> Kit {
    let puts = workload::load::puts(&size.scale, LOAD).unwrap();
    let kit = puts.into_iter().fold(Kit::new(), Kit::setup);
    let kit = kit.clients(size.clients).swarm_faults().staging(Staging {
        // All are to end, and those of no cluster of this size need so many.
        runs_max: 1_000,
        ..Staging::default()
    });
    CONDITIONS.into_iter().fold(kit, |kit, condition| {
        kit.invariant(condition.name, move |state| (condition.holds)(&Shown(state)))
    })
}

/// The transactions whose keys follow from what the client knows.
fn keys_known(size: Size) -> Kit {
    let scale = size.scale;
    loaded(&size)
        .weighted(size.new_order, move |random| {
            let token = token(random);
            NewOrder::draw(&scale, token, random)
        })
        .weighted(size.payment, move |random| {
            let token = token(random);
            Payment::draw(&scale, token, random)
        })
}

/// How often each transaction was acknowledged, over all seeds of a kit.
type Counts = Rc<RefCell<BTreeMap<&'static str, u64>>>;

fn tpcc(size: Size, counts: &Counts) -> Kit {
    let counts = Rc::clone(counts);
    let scale = size.scale;
    keys_known(size)
        .weighted_staged(size.named_payment, move |random| {
            let token = token(random);
            let payment = NamedPayment::draw(&scale, token, random);
            move |stage| payment.clone().stages(stage)
        })
        .weighted_staged(size.delivery, move |random| {
            let delivery = Delivery::draw(&scale, random);
            move |stage| delivery.clone().stages(stage)
        })
        .weighted_staged(size.order_status, move |random| {
            let status = OrderStatus::draw(&scale, random);
            move |stage| status.clone().stages(stage)
        })
        .weighted_staged(size.stock_level, move |random| {
            let level = StockLevel::draw(&scale, random);
            move |stage| level.clone().stages(stage)
        })
        .at_end("what was acknowledged is there", move |state, told| {
            let mut counts = counts.borrow_mut();
            acknowledged_orders(&scale, state, told, &mut counts)?;
            acknowledged_payments(state, told, &mut counts)?;
            *counts.entry("delivered orders").or_default() +=
                committed::<Deliver>(told).map(|(_, _, n)| u64::from(n)).sum::<u64>();
            *counts.entry(CountLow::NAME).or_default() += committed::<CountLow>(told).count() as u64;
            for (_, asked, status) in committed::<ShowOrder>(told) {
                *counts.entry(ShowOrder::NAME).or_default() += 1;
                if status.order.is_some_and(|(_, wanted, found)| wanted != found) {
                    return Err(format!("{asked:?} was shown {status:?}"));
                }
            }
            Ok(())
        })
        .at_end("stages refuse nothing", |_, told| {
            // But what they refused of a snapshot older than the data: such a run is stale.
            let refused = told.of::<Refuse>().into_iter().find(|call| match &call.end {
                CallEnd::Nothing(why) => why.contains(&call.submitted.reason),
                CallEnd::Committed { .. } | CallEnd::Unknown => false,
            });
            refused.map_or(Ok(()), |call| Err(format!("{call:?}")))
        })
}

/// What clients were told took effect: where, what, and its output.
fn committed<T: Thunk>(told: &Told<'_>) -> impl Iterator<Item = (Timestamp, T, T::Output)> {
    let calls = told.of::<T>().into_iter();
    calls.filter_map(|call| match call.end {
        CallEnd::Committed { at, output } => Some((at, call.submitted, output)),
        CallEnd::Nothing(_) | CallEnd::Unknown => None,
    })
}

fn acknowledged_orders(
    scale: &Scale,
    state: &State<'_>,
    told: &Told<'_>,
    counts: &mut BTreeMap<&str, u64>,
) -> Result<(), String> {
    for call in told.of::<NewOrder>() {
        let asked = call.submitted;
        let has_invalid_item = asked.lines.iter().any(|line| line.item > scale.items);
        let key = ORDER.key((asked.warehouse, asked.district, asked.token));
        let found = state.get(&key).map(|row| ORDER.decode_value(&key, row)).transpose();
        let found = found.map_err(|error| error.to_string())?;
        match (call.end, found) {
            (CallEnd::Committed { output, at }, Some(order)) if !has_invalid_item => {
                if (order.number, order.entered) != (output.number, at.hlc) {
                    return Err(format!("{asked:?} was told {output:?} at {at}, and there is {order:?}"));
                }
                *counts.entry(NewOrder::NAME).or_default() += 1;
            }
            (CallEnd::Nothing(why), None) => {
                *counts.entry("invalid items").or_default() +=
                    u64::from(why.contains(NO_SUCH_ITEM) && has_invalid_item);
            }
            (CallEnd::Unknown, Some(_)) if !has_invalid_item => {}
            (CallEnd::Unknown, None) => {}
            (end, found) => return Err(format!("{asked:?} was told {end:?}, and there is {found:?}")),
        }
    }
    Ok(())
}

fn acknowledged_payments(state: &State<'_>, told: &Told<'_>, counts: &mut BTreeMap<&str, u64>) -> Result<(), String> {
    for (_, payment, _) in committed::<Payment>(told) {
        let key = HISTORY.key((payment.warehouse, payment.district, payment.token));
        if state.get(&key).is_none() {
            return Err(format!("{payment:?} was acknowledged, and has no history"));
        }
        *counts.entry(Payment::NAME).or_default() += 1;
    }
    Ok(())
}

/// The same transactions, of which none goes in stages: all but two have their keys found.
fn found(size: Size) -> Kit {
    let scale = size.scale;
    let name = move |random: &mut Stream| last_name(random.below(u64::from(scale.names())) as u32);
    let place = move |random: &mut Stream| {
        (
            between(1, scale.warehouses, random),
            between(1, scale.districts, random),
        )
    };
    keys_known(size)
        .weighted(size.named_payment, move |random| {
            let token = token(random);
            let payment = Payment::draw(&scale, token, random);
            found::pay_named(payment, name(random))
        })
        .weighted(size.delivery, move |random| {
            found::deliver_oldest(between(1, scale.warehouses, random), between(1, 10, random))
        })
        .weighted(size.order_status, move |random| {
            let (warehouse, district) = place(random);
            found::show_last(warehouse, district, name(random))
        })
        .weighted(size.stock_level, move |random| {
            let (warehouse, district) = place(random);
            found::count_recent(warehouse, district, between(10, 20, random))
        })
}

fn run(size: Size, seeds: RangeInclusive<u64>) -> (Passed, BTreeMap<&'static str, u64>) {
    let counts = Counts::default();
    let passed = tpcc(size, &counts).seeds(seeds).run();
    let counts = counts.borrow().clone();
    println!("{passed:?}\n{counts:?}");
    assert_eq!(passed.undecided, [""; 0]);
    (passed, counts)
}

#[test]
fn conditions_hold_in_six_seeds_of_faults() {
    let (passed, counts) = run(STANDARD, 1..=6);
    assert!(passed.committed > 300, "{passed:?}");
    assert!(passed.faults.len() > 5, "{passed:?}");
    for kind in [
        NewOrder::NAME,
        Payment::NAME,
        ShowOrder::NAME,
        CountLow::NAME,
        "delivered orders",
        "invalid items",
    ] {
        assert!(counts.get(kind).is_some_and(|count| *count > 0), "{kind}: {counts:?}");
    }
}

#[test]
#[ignore = "a hundred seeds take minutes without optimisation"]
fn conditions_hold_in_a_hundred_seeds_of_faults() {
    run(STANDARD, 1..=100);
}

#[test]
#[ignore = "a hundred seeds take minutes without optimisation"]
fn conditions_hold_in_a_hundred_seeds_of_faults_in_one_district() {
    let (passed, _) = run(HOT, 1..=100);
    assert!(passed.runs_max > 3, "something had to reserve: {passed:?}");
}

#[test]
fn conditions_hold_and_all_stages_end_where_everybody_wants_one_district() {
    let (passed, counts) = run(HOT, 1..=3);
    assert!(passed.reruns > 20, "{passed:?}");
    assert!(counts["delivered orders"] > 20, "{counts:?}");
}

#[test]
fn conditions_hold_where_keys_are_found() {
    let passed = found(STANDARD).seeds(1..=3).run();
    assert!(passed.committed > 150, "{passed:?}");
    let passed = found(HOT).seeds([1]).run();
    assert!(passed.reruns > 5, "{passed:?}");
}

#[test]
#[ignore = "takes minutes: `cargo test --release -p plimsoll-sim --test all tpcc::conditions_hold_in_five_hundred -- --ignored --nocapture`"]
fn conditions_hold_in_five_hundred_seeds_where_keys_are_found() {
    println!("{:?}", found(STANDARD).seeds(1..=500).run());
}

/// Four warehouses, each in a group of its own. The items are hashed over all groups.
fn by_warehouse() -> Kit {
    let scale = Scale {
        warehouses: 4,
        ..STANDARD.scale
    };
    let rules = (1..=scale.warehouses).flat_map(|number| {
        let ranges = [
            WAREHOUSE.range(number..=number),
            HISTORY.prefix((number,)),
            ORDER.prefix((number,)),
            schema::DISTRICT.prefix((number,)),
            schema::CUSTOMER.prefix((number,)),
            schema::CUSTOMER_BY_NAME.prefix((number,)),
            schema::NEW_ORDER.prefix((number,)),
            schema::ORDER_LINE.prefix((number,)),
            schema::STOCK.prefix((number,)),
            schema::LAST_ORDER.prefix((number,)),
            schema::RECENT_ORDERS.prefix((number,)),
            schema::NEXT_DELIVERY.prefix((number,)),
        ];
        ranges.map(|range| Rule::in_group(range, number))
    });
    tpcc(Size { scale, ..STANDARD }, &Counts::default())
        .groups(4)
        .place(rules)
}

#[test]
fn conditions_hold_with_warehouses_in_four_groups() {
    let passed = by_warehouse().seeds(1..=2).run();
    assert!(passed.committed > 40, "{passed:?}");
}

#[test]
#[ignore = "takes minutes: `cargo test --release -p plimsoll-sim --test all tpcc::conditions_hold_in_two_hundred -- --ignored --nocapture`"]
fn conditions_hold_in_two_hundred_seeds_with_warehouses_in_four_groups() {
    println!("{:?}", by_warehouse().seeds(1..=200).run());
}

/// A payment that its district never hears of.
#[derive(Serialize, Deserialize)]
struct Forgets {
    warehouse: u32,
}

impl Thunk for Forgets {
    const NAME: &'static str = "tpcc.forgets";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(WAREHOUSE.key(self.warehouse))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let mut warehouse = WAREHOUSE.get(evaluation, self.warehouse)?.unwrap();
        warehouse.ytd += 1;
        WAREHOUSE.put(evaluation, self.warehouse, &warehouse)
    }
}

#[test]
fn a_payment_that_forgets_its_district_is_named_with_the_condition_that_it_breaks() {
    let kit = tpcc(STANDARD, &Counts::default()).weighted(200, |_| Forgets { warehouse: 1 });
    let failed = kit.seeds([1]).check().unwrap_err();
    let names: Vec<&str> = failed.checks.iter().map(|(name, _)| &name[..]).collect();
    assert_eq!(names, ["W_YTD = sum of D_YTD"], "{failed}");
    assert!(failed.to_string().contains("after tpcc.forgets"), "{failed}");
}

/// A delivery that takes whatever order it is given: its stages look at an old state, and nothing
/// guards what they saw.
#[derive(Serialize, Deserialize)]
struct Unguarded(Deliver);

impl Thunk for Unguarded {
    const NAME: &'static str = "tpcc.unguarded";
    const VERSION: u32 = 1;
    type Output = u32;

    fn footprint(&self) -> Footprint {
        self.0.footprint()
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<u32, Abort> {
        self.0.evaluate(evaluation)
    }
}

#[test]
fn a_delivery_without_guards_over_what_it_has_picked_is_caught() {
    // The first new order of a district, as the load left it.
    let picked = Picked {
        district: 1,
        token: 4,
        number: 4,
        customer: 1,
        lines: 5,
    };
    let kit = tpcc(STANDARD, &Counts::default()).weighted(200, move |_| {
        Unguarded(Deliver {
            warehouse: 1,
            carrier: 1,
            picked: vec![picked.clone()],
        })
    });
    let failed = kit.seeds([1]).check().unwrap_err();
    let conditions: Vec<&str> = CONDITIONS.iter().map(|condition| condition.name).collect();
    assert!(
        failed.checks.iter().all(|(name, _)| conditions.contains(&&name[..])),
        "{failed}"
    );
}
