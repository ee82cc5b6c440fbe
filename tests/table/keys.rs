//! Edits of the key of a derived row.

use std::path::Path;

use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll::table::Definition;
use serde::{Deserialize, Serialize};

use super::{STRICT, builder};

macro_rules! grant {
    ($name:ident, key = $key:tt, $($fields:tt)*) => {
        #[derive(Serialize, Deserialize, Row)]
        #[row(table = "grants", key = $key)]
        struct $name { $($fields)* }
    };
}

grant!(Grant, key = (owner, reader), owner: String, reader: String, note: String);
grant!(Swapped, key = (reader, owner), owner: String, reader: String, note: String);
grant!(Replaced, key = (owner, note), owner: String, reader: String, note: String);
grant!(Moved, key = (owner, reader), note: String, reader: String, owner: String);
grant!(Renamed, key = (owner, guest), owner: String, #[serde(rename = "reader")] guest: String, note: String);

async fn deploy(folder: &Path, table: impl Into<Definition>) -> Result<Plimsoll, OpenError> {
    builder().folder(folder).table(table).open().await
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_of_a_key_may_be_renamed_or_moved_in_the_row_but_not_swapped_or_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let database = deploy(folder.path(), Grant::TABLE).await.unwrap();
    let grant = Grant {
        owner: "ann".into(),
        reader: "bob".into(),
        note: "bob".into(),
    };
    let put = Grant::TABLE.putting(("ann", "bob"), &grant).unwrap();
    database.submit(&put).await.unwrap();
    database.shutdown().await;

    for table in [Definition::from(Swapped::TABLE), Replaced::TABLE.into()] {
        let error = deploy(folder.path(), table).await.map(drop).unwrap_err().to_string();
        assert!(error.contains("has the key (owner, reader)"), "{error}");
    }
    for table in [
        Renamed::TABLE.into(),
        Moved::TABLE.into(),
        Definition::from(Grant::TABLE),
    ] {
        let database = deploy(folder.path(), table).await.unwrap();
        database.table_ready("grants").await.unwrap();
        let found = database.row(STRICT, Grant::TABLE, ("ann", "bob")).await.unwrap();
        assert_eq!(found.unwrap().reader, "bob");
        database.shutdown().await;
    }
}
