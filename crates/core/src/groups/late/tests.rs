use proptest::prelude::*;

use super::*;
use crate::codec::{decode_plain, encode_plain};
use crate::groups::claim::{Claim, Mode, Region};
use crate::groups::decreed::{Closed, LateRules};
use crate::groups::{Forget, GroupMap};
use crate::id::{Epoch, GroupId, NodeId};
use crate::record::Placement;
use crate::time::at;

fn range(first: u8, end: u8) -> KeyRange {
    KeyRange::new(Key::new([first]), Key::new([end]))
}

fn first_layout() -> Arc<Layout> {
    let map = GroupMap::new(3, [Rule::in_group(range(0, 9), 1)]).unwrap();
    Arc::new(Layout::zoned(map, &[1, 2, 3].map(NodeId::new), 3).unwrap())
}

fn rule() -> impl Strategy<Value = Rule> {
    (0..8_u8, 1..4_u8, 0..5_u32).prop_map(|(first, count, target)| match target {
        0 => Rule::shared(range(first, first + count)),
        4 => Rule::hashed(range(first, first + count), 8),
        group => Rule::in_group(range(first, first + count), group),
    })
}

proptest! {
    #[test]
    fn late_rules_place_keys_as_at_the_creation_and_change_only_the_ranges_that_are_checked(
        first in proptest::collection::vec(rule(), 0..3),
        late in proptest::collection::vec(rule(), 0..4),
    ) {
        let before = GroupMap::new(3, first.clone()).unwrap();
        let (after, at_once) = (before.with(&late).unwrap(), GroupMap::new(3, [first, late].concat()).unwrap());
        let changed = before.ranges_unlike(&after);
        for key in (0..13).flat_map(|first| (0..4).map(move |last| Key::new([first, last]))) {
            prop_assert_eq!(after.locate(&key), at_once.locate(&key));
            prop_assert!(before.locate(&key) == after.locate(&key) || changed.iter().any(|one| one.contains(&key)));
        }
        prop_assert_eq!(after.ranges_unlike(&at_once), []);
    }
}

#[test]
fn each_time_has_the_map_of_its_epoch() {
    let rules = [2, 3].map(|group| Rule::in_group(range(1, 2), group));
    let layout = first_layout().remapped(at(10).hlc, &rules[..1]);
    let layout = layout.remapped(at(20).hlc, &rules);
    let owner = |count| layout.at(at(count).hlc).map().owner(&Key::new([1])).number();
    assert_eq!([9, 10, 11, 20, 21].map(owner), [1, 1, 2, 2, 3]);
    let changes = [9, 10, 20].map(|count| layout.next_change_above(at(count).hlc));
    assert_eq!(changes, [Some(at(10).hlc), Some(at(20).hlc), None]);
}

#[test]
fn a_seating_keeps_its_bytes_until_it_has_late_rules() {
    let layout = first_layout();
    let plain = &**layout.seating().unwrap();
    let encoded = |seating: &Seating| {
        let mut bytes = Vec::new();
        encode_plain(seating, &mut bytes);
        assert_eq!(decode_plain::<Seating>(&bytes).unwrap(), *seating);
        bytes
    };
    assert_eq!(
        encoded(plain),
        [3, 1, 1, 2, 2, 3, 3, 3, 3, 1, 2, 3, 3, 1, 2, 3, 3, 1, 2, 3]
    );
    let late = LateRules {
        placed: vec![Rule::in_group(range(1, 2), 2)],
        closed: None,
    };
    assert!(encoded(&plain.with_late(late)).ends_with(&encoded(plain)));
}

#[test]
fn a_rebuilt_cluster_keeps_its_first_map_beside_the_late_rules() {
    let rules = vec![Rule::in_group(range(1, 2), 2)];
    let layout = Layout::clone(&first_layout()).beginning_with(rules).unwrap();
    let layout = Arc::new(Layout::decode(&layout.encode()).unwrap());
    let owners = [&layout, &layout.after([])].map(|layout| layout.map().owner(&Key::new([1])));
    assert_eq!(owners, [1, 2].map(GroupId::new));
}

#[test]
fn only_what_may_write_a_closed_range_waits() {
    let closed = Closed {
        since: Epoch::FIRST,
        by: NodeId::new(1),
        ranges: vec![range(1, 2)],
    };
    let layout = first_layout();
    let waits = |(footprint, placement): (Footprint, Placement)| {
        let mut transaction = Forget(Hlc::ZERO).transaction();
        transaction.footprint = footprint;
        transaction.header.placement = placement.into();
        closed.may_be_written_by(&transaction, layout.map())
    };
    let declaring = |footprint| (footprint, Placement::default());
    let claiming = |region, mode| {
        let group = GroupId::FIRST;
        let placement = Placement {
            claims: vec![Claim { group, region, mode }],
            ..Placement::default()
        };
        (Footprint::new(), placement)
    };
    let open = Placement {
        open_in: Some(GroupId::FIRST),
        ..Placement::default()
    };
    assert!(waits(declaring(Footprint::new().write(Key::new([1, 7])))));
    assert!(waits(claiming(Region::Prefix(Key::default()), Mode::Blind)));
    assert!(waits((Footprint::new(), open)));
    assert!(!waits(declaring(
        Footprint::new().read(Key::new([1])).write(Key::new([2]))
    )));
    assert!(!waits(claiming(Region::Prefix(Key::default()), Mode::Reads)));
    assert!(!waits(claiming(Region::Prefix(Key::new([2])), Mode::Both)));
    assert!(!waits(claiming(Region::Partition(7), Mode::Both)));
}

#[test]
fn a_record_is_void_if_it_writes_a_closed_range_or_has_the_route_of_another_map() {
    let rules = [2, 3].map(|group| Rule::in_group(range(1, 2), group));
    let once = first_layout().remapped(at(10).hlc, &rules[..1]);
    let twice = Arc::clone(&once).remapped(at(20).hlc, &rules);
    let writing = |key: u8, front: &Layout| {
        let mut transaction = Forget(Hlc::ZERO).transaction();
        transaction.footprint = Footprint::new().write(Key::new([key]));
        let route = Route::of(&transaction, front.map());
        front.mark_rules(&mut transaction);
        assert_eq!(Route::of(&transaction, front.map()), route);
        transaction
    };
    let void_at = |record| [5, 15, 25].map(|time| twice.voids(at(time).hlc, None, &record));
    assert_eq!(void_at(writing(1, &first_layout())), [false, true, true]);
    assert_eq!(void_at(writing(1, &once))[1..], [false, true]);
    assert_eq!(void_at(writing(2, &first_layout())), [false; 3]);

    let closed = Closed {
        since: Epoch::FIRST.next(),
        by: NodeId::new(1),
        ranges: vec![range(2, 3)],
    };
    let seating = once.seating().unwrap().with_late(LateRules {
        placed: Vec::new(),
        closed: Some(closed),
    });
    let is_void = |key| twice.voids(at(5).hlc, Some(&seating), &writing(key, &first_layout()));
    assert_eq!([2, 3].map(is_void), [true, false]);
}
