//! Indexes whose rules the catalog declares, so that rows need not list their entries.

use std::collections::BTreeMap;

use plimsoll::prelude::*;
use plimsoll_core::codec::{Annexed, without_shortcuts};
use plimsoll_core::table::checking::check_table;
use plimsoll_core::table::deletion::DeleteLater;
use plimsoll_core::thunk::DeleteRange;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

use crate::stepped::Stepped;

#[derive(Serialize, Deserialize, Row)]
#[row(table = "guests", key = id)]
struct Guest {
    id: u64,
    #[row(unique)]
    email: String,
    city: String,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "guests", key = id)]
struct LaterGuest {
    id: u64,
    #[row(unique)]
    email: String,
    #[row(index)]
    city: String,
}

#[thunk]
fn invite_all(tx: &mut Evaluation<'_>, count: u64, domain: &str) -> Result<(), Abort> {
    (0..count).try_for_each(|id| {
        let (email, city) = (format!("{id}@{domain}"), format!("city {}", id % 7));
        Guest { id, email, city }.save(tx)
    })
}

fn links(rows: &Stepped, key: &Key) -> usize {
    Annexed::of(rows.rows[key].as_bytes()).unwrap().links().count()
}

fn check(rows: &Stepped, table: &str) {
    let scan = |range: &KeyRange| {
        let within = rows.rows.iter().filter(|(key, _)| range.contains(key));
        BTreeMap::from_iter(within.map(|(key, value)| (key.clone(), value.clone())))
    };
    check_table(table, &scan).unwrap();
}

#[test]
fn a_build_writes_no_row_from_level_7_on() {
    for (level, rewritten, listed) in [(6, 300, 2), (7, 0, 0)] {
        let mut rows = Stepped::at(level);
        rows.deploy(&Guest::TABLE.into()).unwrap();
        rows.call(&invite_all(300, "x")).unwrap();
        let [_, written] = rows.deploy_counting(&LaterGuest::TABLE.into(), "guests");
        assert_eq!((written, links(&rows, &Guest::TABLE.key(5))), (rewritten, listed));
        assert!(rows.rows.contains_key(&LaterGuest::BY_CITY.key(("city 5", 5))));
        check(&rows, "guests");
    }
}

#[test]
fn the_rules_bind_records_of_earlier_levels_once_the_catalog_has_them() {
    let mut rows = Stepped::at(6);
    rows.deploy(&Guest::TABLE.into()).unwrap();
    rows.call(&invite_all(3, "x")).unwrap();
    let raw = Guest::TABLE.deleting(1);
    let part = DeleteRange {
        range: Guest::TABLE.range(..2),
    };
    rows.clone().call(&raw).unwrap();
    rows.clone().call(&part).unwrap();
    rows.level = 7;
    let [_, written] = rows.deploy_counting(&Guest::TABLE.into(), "guests");
    assert_eq!(written, 0);
    for level in 3..=7 {
        rows.level = level;
        rows.call(&invite_all(3, format!("level{level}"))).unwrap();
        assert_eq!(links(&rows, &Guest::TABLE.key(1)), 0);
        check(&rows, "guests");
        assert!(rows.call(&raw).unwrap_err().contains("bypass"));
        assert!(rows.call(&part).unwrap_err().contains("no longer agree"));
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Mood {
    Calm,
    Loud { volume: u8, words: Vec<char> },
}

#[derive(Clone, Debug, Serialize, Deserialize, Row)]
#[row(table = "scalars", key = (tenant, id))]
#[row(index(tiny, wide, truth))]
#[row(index(narrow, float))]
struct Scalars {
    tenant: String,
    id: u8,
    passed: (Vec<Mood>, Option<f32>, (), [u16; 3]),
    tiny: i8,
    wide: i128,
    truth: bool,
    narrow: u16,
    float: f64,
    #[row(unique)]
    bytes: Vec<u8>,
    #[row(unique, sparse)]
    sparse: Option<String>,
    #[row(index)]
    optional: Option<u64>,
}

#[thunk]
fn save_scalars(tx: &mut Evaluation<'_>, row: Scalars) -> Result<(), Abort> {
    row.save(tx)
}

#[test]
fn every_scalar_yields_its_entry_unless_a_long_list_lies_before_it() {
    let mut rows = Stepped::at(7);
    rows.deploy(&Scalars::TABLE.into()).unwrap();
    let loud = Mood::Loud {
        volume: 9,
        words: vec!['a', 'ß', '語'],
    };
    for (number, moods, listed) in [(0_u8, 0, 0), (1, 2, 0), (2, 40, 5), (3, 1, 0)] {
        let mut passed = vec![loud.clone(); moods];
        passed.push(Mood::Calm);
        let row = Scalars {
            tenant: "a\0b".to_owned(),
            id: 1,
            passed: (passed, Some(0.5), (), [7, 300, 300]),
            tiny: -(number as i8),
            wide: i128::MIN >> (40 * number),
            truth: number > 1,
            narrow: 200 * u16::from(number),
            float: [-0.0, f64::NAN, 1.5, -2.0][usize::from(number)],
            bytes: vec![0; number.into()],
            sparse: (number > 0).then(|| format!("\0{number}")),
            optional: (number != 1).then_some(u64::MAX >> (20 * number)),
        };
        rows.call(&save_scalars(row)).unwrap();
        assert_eq!(links(&rows, &Scalars::TABLE.key(("a\0b", 1))), listed, "row {number}");
        check(&rows, "scalars");
    }
}

/// Stores its name in small letters, which no sample shows.
#[derive(Deserialize, Row)]
#[row(table = "quiet", key = id)]
struct Quiet {
    id: u64,
    #[row(index)]
    name: String,
}

impl Serialize for Quiet {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Stored {
            id: u64,
            name: String,
        }
        let (id, name) = (self.id, self.name.to_lowercase());
        Stored { id, name }.serialize(serializer)
    }
}

#[thunk]
fn name_quietly(tx: &mut Evaluation<'_>, name: String) -> Result<(), Abort> {
    Quiet { id: 1, name }.save(tx)
}

#[test]
fn a_row_lists_all_its_entries_where_its_bytes_differ_from_the_code() {
    let mut rows = Stepped::at(7);
    rows.deploy(&Quiet::TABLE.into()).unwrap();
    for (name, listed) in [("ann", 0), ("ANN", 1), ("Ann", 1), ("ann", 0)] {
        rows.call(&name_quietly(name)).unwrap();
        let entries = rows.rows.keys().filter_map(|key| Quiet::BY_NAME.decode_key(key).ok());
        assert_eq!(Vec::from_iter(entries), [(name.to_owned(), 1)]);
        assert_eq!(links(&rows, &Quiet::TABLE.key(1)), listed);
        check(&rows, "quiet");
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, Row)]
#[row(table = "labels", key = id, index(text, rank))]
struct Label {
    id: u8,
    #[row(unique, sparse)]
    code: Option<String>,
    text: String,
    #[row(index)]
    rank: Option<u16>,
    count: u64,
}

/// The row may be put under another key than its own, whose entries then differ from the rules'.
#[thunk]
fn put_label(tx: &mut Evaluation<'_>, key: u8, label: Label) -> Result<(), Abort> {
    Label::TABLE.put(tx, key, &label)
}

#[test]
fn comparing_entries_in_place_writes_what_building_them_does() {
    // The encoding of the second text begins like the bytes of the third.
    const TEXTS: [&str; 5] = ["", "a", "a\0\0", "a\0", "a text of more than sixteen bytes"];
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut quick = Stepped::at(7);
    quick.deploy(&Label::TABLE.into()).unwrap();
    let mut general = quick.clone();
    let mut label = Label {
        id: 0,
        code: None,
        text: String::new(),
        rank: None,
        count: 0,
    };
    for _ in 0..300 {
        let text = TEXTS[random.random_range(0..TEXTS.len())].to_owned();
        match random.random_range(0..6) {
            0 => label.id = random.random_range(0..3),
            1 => label.code = random.random_bool(0.7).then_some(text),
            2 => label.text = text,
            3 => label.rank = [None, Some(0), Some(300)][random.random_range(0..3)],
            _ => label.count += 100,
        }
        let put = put_label(label.id + u8::from(random.random_bool(0.1)), label.clone());
        let ended = quick.call(&put);
        let _general = without_shortcuts();
        assert_eq!(ended, general.call(&put), "{label:?}");
        assert_eq!(quick.rows, general.rows, "{label:?}");
        assert_eq!(quick.cost, general.cost, "{label:?}");
    }
}

/// Goes on after a row whose code is taken.
#[thunk]
fn save_labels(tx: &mut Evaluation<'_>, labels: &[Label]) -> Result<(), Abort> {
    labels.iter().for_each(|label| drop(label.save(tx)));
    Ok(())
}

#[test]
fn many_new_and_changed_rows_are_written_and_cost_the_same_without_shortcuts() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(2);
    let mut quick = Stepped::at(7);
    quick.deploy(&Label::TABLE.into()).unwrap();
    let mut general = quick.clone();
    for round in 1..=8 {
        let mut label = || {
            let id = random.random_range(0..30 * round);
            let code = if random.random_bool(0.8) { id } else { id / 2 };
            Label {
                id,
                code: (id % 5 > 0).then(|| code.to_string()),
                // Some rows are too large to share an allocation with their entries.
                text: "a".repeat(usize::from(id % 4).pow(3) * 40),
                rank: (id % 3 > 0).then_some(id.into()),
                count: random.random(),
            }
        };
        let save = save_labels(Vec::from_iter((0..80).map(|_| label())));
        quick.call(&save).unwrap();
        check(&quick, "labels");
        let _general = without_shortcuts();
        general.call(&save).unwrap();
        assert!(
            quick.rows == general.rows && quick.cost == general.cost,
            "round {round}"
        );
    }
}

#[test]
fn builds_and_deletions_write_the_same_whether_or_not_they_gather_their_writes() {
    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "guests", key = id)]
    struct LoneGuest {
        id: u64,
        #[row(unique)]
        email: String,
        #[row(unique)]
        city: String,
    }
    #[thunk]
    fn uninvite(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        LaterGuest::TABLE.delete_later(tx, LaterGuest::TABLE.range(10..))
    }
    let states = || {
        let mut rows = Stepped::at(7);
        rows.deploy(&Guest::TABLE.into()).unwrap();
        rows.call(&invite_all(1_500, "x")).unwrap();
        let mut with_duplicates = rows.clone();
        let problem = with_duplicates.deploy(&LoneGuest::TABLE.into()).unwrap_err();
        assert!(problem.contains("both have the unique key"), "{problem}");
        rows.deploy(&LaterGuest::TABLE.into()).unwrap();
        check(&rows, "guests");
        let built = rows.rows.clone();
        rows.call(&uninvite()).unwrap();
        while rows.run_job::<DeleteLater>().unwrap() {}
        check(&rows, "guests");
        // Jobs have random ids.
        [with_duplicates.rows, built, rows.rows].map(|mut rows| {
            rows.retain(|key, _| key.as_bytes().starts_with(b"guests"));
            rows
        })
    };
    let gathered = states();
    assert_eq!(gathered.each_ref().map(BTreeMap::len), [3_007, 4_500, 30]);
    let _general = without_shortcuts();
    assert!(gathered == states());
}

#[test]
fn a_node_that_starts_while_entries_are_cleaned_spares_the_keys_between_two_indexes() {
    const EARLY: Table<u64, ()> = Table::new("between.a");
    const UNREGISTERED: Table<u64, ()> = Table::new("between.m");
    const LATE: Table<u64, ()> = Table::new("between.z");
    const PLAIN: Table<u64, u64> = Table::new("between");
    #[thunk]
    fn fill_between(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        UNREGISTERED.put(tx, 1, &())?;
        (0..1_200).try_for_each(|id| PLAIN.put(tx, id, &id))
    }
    let indexed = PLAIN.indexed(|id, _, entries| {
        entries.add(EARLY, id);
        entries.add(LATE, id);
    });
    let table = indexed.declaring(const { &[EARLY.index(1), LATE.index(1)] }).into();
    let mut rows = Stepped::at(7);
    rows.call(&fill_between()).unwrap();
    rows.declare(&table).unwrap();
    // The rows and the later index have been passed, and a part of the earlier one.
    while rows.state(&table).building.unwrap() <= 2_400 {
        rows.batch(&table);
    }
    rows.deploy(&table).unwrap();
    assert!(rows.rows.contains_key(&UNREGISTERED.key(1)));
}
