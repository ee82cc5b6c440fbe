//! A row is converted exactly once, also between types that look alike.

use std::fmt::Debug;

use plimsoll::prelude::*;
use plimsoll::table::Definition;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::look_alikes::{Cents, Date, Euros, Field, MOST_EUROS, Oldest, Role, Text, WideCents, WideEuros, table};
use crate::stepped::Stepped;

const ROLES: Table<u64, Field<Role>> = table().evolved_from::<Text>();
const ADMIN: Field<Role> = Field { field: Role::Admin };

fn holding<V: Serialize + DeserializeOwned + 'static>(level: u32, row: V) -> Stepped {
    let mut rows = Stepped::at(level);
    rows.rows.extend([table().entry(1, &row).unwrap()]);
    rows.deploy(&table::<V>().into()).unwrap();
    rows
}

fn read<V: DeserializeOwned>(rows: &Stepped, table: Table<u64, V>, id: u64) -> V {
    table.decode_value(&table.key(id), &rows.rows[&table.key(id)]).unwrap()
}

#[test]
fn old_rows_are_converted_and_new_ones_are_not_although_the_earlier_type_reads_both() {
    fn check<Old, New>(old: Old, new: New)
    where
        Old: Serialize + DeserializeOwned + Into<New> + 'static,
        New: Serialize + DeserializeOwned + Debug + PartialEq + 'static,
    {
        let (mut rows, converting) = (holding(4, old), table::<New>().evolved_from::<Old>());
        rows.level = 5;
        rows.rows.extend([converting.entry(2, &new).unwrap()]);
        for table in [converting, converting, table()] {
            assert_eq!([&read(&rows, table, 1), &read(&rows, table, 2)], [&new; 2]);
            rows.deploy(&table.into()).unwrap();
        }
    }
    check(Text { field: "admin".into() }, ADMIN);
    check::<_, Field<_>>(
        Text {
            field: "31.12.2020".into(),
        },
        Field {
            field: Date("2020-12-31".into()),
        },
    );
    check::<Field<i32>, _>(Field { field: 3 }, Cents { field: 300 });
    check::<Field<Option<u32>>, _>(Field { field: Some(3) }, Cents { field: 300 });
    check::<Field<Vec<u8>>, Field<(u8, u8)>>(Field { field: vec![1, 2] }, Field { field: (2, 1) });
}

#[test]
fn a_field_that_is_added_after_a_conversion_does_not_repeat_it() {
    #[derive(Serialize, Deserialize)]
    struct Later {
        field: Role,
        city: Option<String>,
    }
    impl From<Text> for Later {
        fn from(old: Text) -> Self {
            Self {
                field: Field::<Role>::from(old).field,
                city: None,
            }
        }
    }
    for level in [3, 5] {
        let (mut rows, later) = (
            holding(level, Text { field: "admin".into() }),
            table::<Later>().evolved_from::<Text>(),
        );
        rows.deploy(&ROLES.into()).unwrap();
        rows.level = 5;
        rows.deploy(&later.into()).unwrap();
        assert_eq!(read(&rows, later, 1).field, Role::Admin);
    }
}

#[thunk]
fn copy_admin(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    assert_eq!(ROLES.get(tx, 1)?, Some(ADMIN));
    ROLES.put(tx, 2, &ADMIN)
}

/// These bytes are stored, and that text is logged.
#[test]
fn earlier_levels_read_a_row_with_exclusions_and_level_4_still_refuses_to_write_it() {
    let (key, row) = ROLES.entry(1, &ADMIN).unwrap();
    let annex =
        b"\x02\x01Q\x0f\xff\xff\xff\xff\x08k\x9c\x87\xca\xd8`fo\x04\x00\x13\x14\nfield\x0e\nAdmin\r\x16$\xffrow:v1\xff";
    assert!(row.as_bytes().ends_with(annex), "{row:?}");
    for level in 3..=6 {
        let mut rows = Stepped::at(level);
        rows.rows.insert(key.clone(), row.clone());
        match rows.call(&copy_admin()) {
            Ok(()) => assert!(level != 4 && read(&rows, ROLES, 2) == ADMIN),
            Err(why) => assert!(
                level == 4 && why.contains("and converted; define table t with"),
                "{why}"
            ),
        }
    }
}

#[test]
fn an_exchanged_conversion_is_checked_like_an_added_one() {
    let euros = Definition::from(table::<Euros>().evolved_from::<Oldest>());
    for wide in [table::<WideEuros>().evolved_from::<Oldest>(), table()] {
        let mut rows = holding(5, Euros { field: 3 });
        rows.deploy(&euros).unwrap();
        let alike = rows.deploy(&table::<Cents>().evolved_from::<Euros>().into());
        assert!(alike.unwrap_err().contains(".version(2)"));
        rows.deploy(&wide.into()).unwrap();
        rows.deploy(&euros).unwrap();
        let missing = rows.deploy(&table::<WideCents>().evolved_from::<Euros>().into());
        assert!(missing.unwrap_err().contains("was rolled back"));
    }
}

#[test]
fn a_conversion_gets_the_real_rows_and_no_samples() {
    for level in 3..=6 {
        let mut rows = holding(level, Euros { field: 3 });
        rows.level = 5;
        rows.deploy(&table::<Cents>().version(2).evolved_from_version::<Euros>(1).into())
            .unwrap();
        assert_eq!(MOST_EUROS.take(), 3);
    }
}
