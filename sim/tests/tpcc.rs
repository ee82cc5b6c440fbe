//! TPC-C in the simulator, under the faults of a swarm, with its conditions of consistency: of
//! every snapshot, behind every transaction, on every replica in the end. The workload is that of
//! `plimsoll_workload::tpcc`.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use plimsoll::Staging;
use plimsoll::groups::Rule;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::time::Timestamp;
use plimsoll::transaction::{Abort, Footprint};
use plimsoll_sim::Kit;
use plimsoll_sim::kit::{CallEnd, Passed, State, Told};
use plimsoll_workload::tpcc as workload;
use serde::{Deserialize, Serialize};
use workload::conditions::{CONDITIONS, Picture};
use workload::delivery::{Delivery, deliver};
use workload::new_order::{NO_SUCH_ITEM, NewOrder};
use workload::order_status::OrderStatus;
use workload::payment::Payment;
use workload::schema::{self, HISTORY, ORDER, WAREHOUSE};
use workload::stock_level::StockLevel;
use workload::{Scale, percent};

use crate::some_of;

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

/// One district, with as many deliveries as new orders: each changes the keys that the next needs.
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
        // Key discovery retries. Every transaction is to end, and none needs so many attempts.
        runs_max: 1_000,
        ..Staging::default()
    });
    CONDITIONS.into_iter().fold(kit, |kit, condition| {
        kit.invariant(condition.name, move |state| (condition.holds)(&Shown(state)))
    })
}

/// How often each transaction was acknowledged, over all seeds of a kit.
type Counts = Rc<RefCell<BTreeMap<&'static str, u64>>>;

fn tpcc(size: Size, counts: &Counts) -> Kit {
    let counts = Rc::clone(counts);
    let scale = size.scale;
    loaded(&size)
        .weighted(size.new_order, move |random| {
            let mut order = NewOrder::draw(&scale, random);
            // The standard's one rollback in a hundred is too rare for a few seeds.
            if percent(5, random) {
                order.lines.last_mut().unwrap().item = scale.items + 1;
            }
            order
        })
        .weighted(size.payment, move |random| Payment::draw(&scale, random))
        .weighted(size.named_payment, move |random| Payment::draw_named(&scale, random))
        .weighted(size.delivery, move |random| Delivery::draw(&scale, random))
        .weighted(size.order_status, move |random| OrderStatus::draw(&scale, random))
        .weighted(size.stock_level, move |random| StockLevel::draw(&scale, random))
        .at_end("what was acknowledged is there", move |state, told| {
            let mut counts = counts.borrow_mut();
            acknowledged_orders(&scale, state, told, &mut counts)?;
            acknowledged_payments(state, told, &mut counts)?;
            *counts.entry("delivered orders").or_default() +=
                committed::<Delivery>(told).map(|(_, _, n)| u64::from(n)).sum::<u64>();
            *counts.entry(StockLevel::NAME).or_default() += committed::<StockLevel>(told).count() as u64;
            for (_, asked, status) in committed::<OrderStatus>(told) {
                *counts.entry(OrderStatus::NAME).or_default() += 1;
                if status.order.is_some_and(|(_, wanted, found)| wanted != found) {
                    return Err(format!("{asked:?} was shown {status:?}"));
                }
            }
            Ok(())
        })
        .at_end("no row is missing", |_, told| {
            found_all_rows::<NewOrder>(told)?;
            found_all_rows::<Payment>(told)?;
            found_all_rows::<Delivery>(told)?;
            found_all_rows::<OrderStatus>(told)?;
            found_all_rows::<StockLevel>(told)
        })
}

/// Fails if a transaction of this thunk was aborted by [`schema::present`].
fn found_all_rows<T: Thunk>(told: &Told<'_>) -> Result<(), String> {
    let missed = told.of::<T>().into_iter().find_map(|call| match call.end {
        CallEnd::Nothing(why) if why.contains("has no row") => Some(why),
        _ => None,
    });
    missed.map_or(Ok(()), |why| Err(format!("{}: {why}", T::NAME)))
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
    let (mut placed, mut unknown) = (0_u64, 0_u64);
    for call in told.of::<NewOrder>() {
        let asked = call.submitted;
        let has_invalid_item = asked.lines.iter().any(|line| line.item > scale.items);
        match call.end {
            CallEnd::Committed { output, at } => {
                let key = ORDER.key((asked.warehouse, asked.district, output.number));
                let found = state.get(&key).map(|row| ORDER.decode_value(&key, row).unwrap());
                let entered = found.as_ref().map(|order| (order.customer, order.entered));
                if has_invalid_item || entered != Some((asked.customer, at.hlc)) {
                    return Err(format!("{asked:?} was told {output:?} at {at}, and there is {found:?}"));
                }
                placed += 1;
            }
            CallEnd::Nothing(why) => {
                *counts.entry("invalid items").or_default() +=
                    u64::from(why.contains(NO_SUCH_ITEM) && has_invalid_item);
            }
            CallEnd::Unknown => unknown += u64::from(!has_invalid_item),
        }
    }
    *counts.entry(NewOrder::NAME).or_default() += placed;
    // A call that was told of no effect has left no order.
    let before = u64::from(scale.warehouses * scale.districts * scale.orders) + placed;
    let stored = Shown(state).within(&ORDER.all()).len() as u64;
    if !(before..=before + unknown).contains(&stored) {
        return Err(format!(
            "{stored} orders are stored, {before} were loaded or acknowledged, and {unknown} are in doubt"
        ));
    }
    Ok(())
}

fn acknowledged_payments(state: &State<'_>, told: &Told<'_>, counts: &mut BTreeMap<&str, u64>) -> Result<(), String> {
    for (_, payment, paid) in committed::<Payment>(told) {
        let key = HISTORY.key(paid.history);
        let found = state.get(&key).map(|row| HISTORY.decode_value(&key, row).unwrap());
        if found.as_ref().map(|row| row.amount) != Some(payment.amount) {
            return Err(format!("{payment:?} was told {paid:?}, and its history is {found:?}"));
        }
        *counts.entry(Payment::NAME).or_default() += 1;
    }
    Ok(())
}

fn run(size: Size, seeds: impl IntoIterator<Item = u64>) -> (Passed, BTreeMap<&'static str, u64>) {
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
        OrderStatus::NAME,
        StockLevel::NAME,
        "delivered orders",
        "invalid items",
    ] {
        assert!(counts.get(kind).is_some_and(|count| *count > 0), "{kind}: {counts:?}");
    }
}

#[test]
#[ignore = "a hundred seeds take minutes without optimisation"]
fn conditions_hold_in_a_hundred_seeds_of_faults() {
    run(STANDARD, some_of(1..101));
}

#[test]
#[ignore = "a hundred seeds take minutes without optimisation"]
fn conditions_hold_in_a_hundred_seeds_of_faults_in_one_district() {
    let (passed, _) = run(HOT, some_of(1..101));
    assert_eq!(passed.reruns, 0, "{passed:?}");
}

#[test]
fn conditions_hold_and_nothing_is_retried_where_everybody_wants_one_district() {
    let (passed, counts) = run(HOT, 1..=3);
    assert_eq!(passed.reruns, 0, "{passed:?}");
    assert!(counts["delivered orders"] > 20, "{counts:?}");
}

/// Without rules, claims widen to whole tables when transactions meet.
#[test]
fn conditions_hold_where_keys_are_found() {
    let passed = tpcc(HOT, &Counts::default()).groups(2).seeds([1]).run();
    assert!(passed.committed > 0 && passed.reruns == 0, "{passed:?}");
}

#[test]
#[ignore = "five hundred seeds take minutes"]
fn conditions_hold_in_five_hundred_seeds_where_keys_are_found() {
    let passed = tpcc(STANDARD, &Counts::default())
        .groups(2)
        .seeds(some_of(1..501))
        .run();
    assert_eq!(passed.reruns, 0, "{passed:?}");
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
            schema::ORDER_BY_CUSTOMER.prefix((number,)),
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
    println!("{:?}", by_warehouse().seeds(some_of(1..201)).run());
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

/// A delivery that takes the order that it is given, without a look at whether that is still new.
#[derive(Serialize, Deserialize)]
struct Unguarded((u32, u32, u32));

impl Thunk for Unguarded {
    const NAME: &'static str = "tpcc.unguarded";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = ();

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        deliver(evaluation, self.0, 1)
    }
}

#[test]
fn a_delivery_without_guards_over_what_it_has_picked_is_caught() {
    // The first new order of a district, as the load left it.
    let kit = tpcc(STANDARD, &Counts::default()).weighted(200, |_| Unguarded((1, 1, 4)));
    let failed = kit.seeds([1]).check().unwrap_err();
    let conditions: Vec<&str> = CONDITIONS.iter().map(|condition| condition.name).collect();
    assert!(
        failed.checks.iter().all(|(name, _)| conditions.contains(&&name[..])),
        "{failed}"
    );
}
