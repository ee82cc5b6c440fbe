//! Which group owns a key.

use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll_core::groups::{GroupId, GroupMap, GroupsError, Layout, Rule};
use proptest::prelude::*;

use super::ACCOUNTS;

#[test]
fn a_fifth_group_would_take_a_fifth_and_nothing_else_would_move() {
    let [four, five] = [4, 5].map(|count| GroupMap::new(count, [ACCOUNTS.hashed(4_096)]).unwrap());
    let keys = (0..20_000).map(|number| ACCOUNTS.key(number));
    let moved: Vec<_> = keys.filter(|key| four.owner(key) != five.owner(key)).collect();
    assert!((3_600..4_400).contains(&moved.len()), "{}", moved.len());
    assert!(moved.iter().all(|key| five.owner(key) == GroupId::new(5)));
}

#[test]
fn owners_stay_as_folders_have_them() {
    let map = GroupMap::new(4, []).unwrap();
    let owners: Vec<_> = (0..8).map(|number| map.owner(&ACCOUNTS.key(number)).number()).collect();
    assert_eq!(
        (owners, map.fingerprint()),
        (vec![4, 1, 4, 3, 1, 1, 2, 3], 42709527955085913624090412138904983767)
    );
}

#[test]
fn impossible_maps_are_refused() {
    assert_eq!(GroupMap::new(0, []), Err(GroupsError::Count(0)));
    assert_eq!(GroupMap::new(65, []), Err(GroupsError::Count(65)));
    assert_eq!(
        GroupMap::new(64, []).unwrap().all().iter().last(),
        Some(GroupId::new(64))
    );
    for group in [0, 3] {
        assert!(matches!(
            GroupMap::new(2, [ACCOUNTS.in_group(group)]),
            Err(GroupsError::NoGroup { .. })
        ));
    }
    assert!(matches!(
        GroupMap::new(2, [ACCOUNTS.hashed(0)]),
        Err(GroupsError::Empty(_))
    ));
}

proptest! {
    #[test]
    fn the_last_rule_counts_and_a_range_has_the_owners_of_its_keys(
        rules in prop::collection::vec((0..20_u8, 1..10_u8, 1..5_u32), 0..6),
        (from, to) in (0..30_u8, 0..30_u8),
    ) {
        let range = |from, to| KeyRange::new(Key::new([from]), Key::new([to]));
        let rest = Rule::in_group(KeyRange::from(Key::default()), 4);
        let placed = rules.iter().map(|&(start, length, group)| Rule::in_group(range(start, start + length), group));
        let map = GroupMap::new(4, [rest].into_iter().chain(placed)).unwrap();
        let owner = |byte| GroupId::new(rules.iter().rfind(|rule| (rule.0..rule.0 + rule.1).contains(&byte)).map_or(4, |rule| rule.2));
        prop_assert_eq!(map.owner(&Key::new([from])), owner(from));
        prop_assert_eq!(map.owners(&range(from, to)), (from..to).map(owner).collect());
    }
}

const ORDERS: Table<(Vec<u8>, u64), ()> = Table::new("orders");
const STOCK: Table<(Vec<u8>, String), ()> = Table::new("stock.by-name");

fn by_tenant() -> GroupMap {
    GroupMap::new(4, [ORDERS.hashed_by::<Vec<u8>>(), STOCK.hashed_by::<Vec<u8>>()]).unwrap()
}

#[test]
fn a_tenant_lies_in_one_group_in_all_tables_and_a_scan_touches_the_owners_of_its_keys() {
    let (map, tenant) = (by_tenant(), || {
        proptest::collection::vec(proptest::sample::select(&[0_u8, 1, 255][..]), 0..4)
    });
    proptest!(|(one in tenant(), other in tenant(), number in any::<u64>())| {
        let owner = map.owner(&ORDERS.key((&one, number)));
        prop_assert_eq!(map.owner(&STOCK.key((&one, "anchor"))), owner);
        prop_assert_eq!(Vec::from_iter(map.owners(&ORDERS.prefix((&one[..],))).iter()), [owner]);
        let (first, last) = (ORDERS.key((&other, 0)), ORDERS.key((&one, number)));
        prop_assert!(first > last || map.owners(&KeyRange::new(first, last.next())).contains(owner));
    });
    let owners: plimsoll_core::groups::GroupSet =
        (0..40).map(|tenant| map.owner(&ORDERS.key((&[tenant], 0)))).collect();
    assert_eq!((owners, map.owners(&ORDERS.all())), (map.all(), map.all()));
}

#[test]
fn a_table_is_hashed_only_by_a_type_with_which_its_keys_begin() {
    for rule in [
        ORDERS.hashed_by::<u64>(),
        ORDERS.hashed_by::<()>(),
        Rule::hashed_by_name("orders", "int"),
    ] {
        assert!(matches!(GroupMap::new(2, [rule]), Err(GroupsError::Component { .. })));
    }
    assert_eq!(Rule::hashed_by_name("accounts", "u64"), ACCOUNTS.hashed_by::<u64>());
    assert_ne!(by_tenant().fingerprint(), GroupMap::new(4, []).unwrap().fingerprint());
}

#[test]
fn contributions_stay_within_a_zone_and_a_layout_is_read_back() {
    let nodes = Vec::from_iter((1..=9).map(NodeId::new));
    let layout = Layout::zoned(by_tenant(), &nodes, 3).unwrap();
    for receiver in layout.map().all().iter() {
        for (member, zone) in layout.members(receiver).iter().zip([1, 2, 0]) {
            let mut givers = layout
                .map()
                .all()
                .iter()
                .map(|giver| layout.neighbour((*member, receiver), giver));
            assert!(givers.all(|giver| giver.number() % 3 == zone));
        }
    }
    assert_eq!(Layout::decode(&layout.encode()), Some(layout));
    for replicas in [0, 2, 12] {
        assert_eq!(
            Layout::zoned(by_tenant(), &nodes, replicas),
            Err(GroupsError::Zones { nodes: 9, replicas })
        );
    }
}
