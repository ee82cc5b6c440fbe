//! Types that write what they cannot read: refused when they are written, wherever that is.

use plimsoll::key::Key;
use plimsoll::runtime::SubmitError;
use plimsoll::table::Table;
use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use plimsoll_core::codec::{EncodeError, decode_value, encode_value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Leaves a field out while it is empty.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Sparse {
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<u8>,
    number: u8,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u32),
    Text(String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Point { x: u32 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    inner: Inner,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Inner {
    number: u32,
}

/// Never writes a field that it reads.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct OneWay {
    #[serde(skip_serializing)]
    secret: u8,
    first: u8,
    second: Option<u8>,
}

fn refusal<T: Serialize + DeserializeOwned>(value: &T) -> String {
    match encode_value(value) {
        Err(error @ (EncodeError::Unsupported { .. } | EncodeError::Unreadable(_))) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_value_that_could_not_be_read_back_is_refused_with_the_attribute() {
    let sparse = refusal(&Sparse { note: None, number: 1 });
    assert!(
        sparse.contains("`note`") && sparse.contains("skip_serializing_if"),
        "{sparse}"
    );
    assert!(
        refusal(&Flattened {
            inner: Inner { number: 1 }
        })
        .contains("flatten")
    );
    for looking_ahead in [
        refusal(&Untagged::Number(1)),
        refusal(&Untagged::Text("a".into())),
        refusal(&Tagged::Point { x: 1 }),
        refusal(&serde_json::json!({"a": [1, null]})),
        refusal(&serde_json::json!(1)),
    ] {
        for attribute in ["untagged", "tag", "serde_json::Value"] {
            assert!(looking_ahead.contains(attribute), "{looking_ahead}");
        }
    }
}

/// Two bytes are written, and read as three fields they would be too few; with a list behind them
/// they would do.
#[test]
fn a_value_whose_bytes_would_be_taken_for_others_is_refused() {
    refusal(&OneWay {
        secret: 1,
        first: 2,
        second: None,
    });
    refusal(&(
        OneWay {
            secret: 1,
            first: 1,
            second: Some(0),
        },
        0_u8,
    ));
}

#[test]
fn a_field_that_is_there_is_written_whatever_its_attribute_says_of_others() {
    let full = Sparse {
        note: Some(7),
        number: 1,
    };
    let stored = encode_value(&full).expect("nothing is left out");
    assert_eq!(decode_value(&stored), Ok(full));
}

const ROWS: Table<u8, Sparse> = Table::new("rows");
const ONE_WAY: Table<u8, OneWay> = Table::new("one-way");

#[test]
fn a_row_may_leave_a_field_out_because_it_is_read_by_name() {
    let sparse = Sparse { note: None, number: 1 };
    let (key, value) = ROWS.entry(1, &sparse).expect("described");
    assert_eq!(ROWS.decode_row(&key, &value).expect("described"), (1, sparse));
}

#[test]
fn a_row_that_could_not_be_read_back_makes_no_entry() {
    let row = OneWay {
        secret: 1,
        first: 2,
        second: None,
    };
    assert!(ONE_WAY.entry(1, &row).is_err());
    assert!(ONE_WAY.putting(1, &row).is_err());
}

/// Writes a row that can be read, or one that cannot, into a table or beside it.
#[derive(Serialize, Deserialize)]
struct PutSparse {
    in_table: bool,
    note: Option<u8>,
}

impl Thunk for PutSparse {
    const NAME: &'static str = "put_sparse";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(ROWS.key(1)).write(ONE_WAY.key(1)).write("raw")
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let row = Sparse {
            note: self.note,
            number: 1,
        };
        let one_way = OneWay {
            secret: 1,
            first: 2,
            second: None,
        };
        match (self.in_table, self.note) {
            (true, None) => ONE_WAY.put(evaluation, 1, &one_way),
            (false, None) => evaluation.put_as(&Key::from("raw"), &one_way),
            (true, Some(_)) => ROWS.put(evaluation, 1, &row),
            (false, Some(_)) => evaluation.put_as(&Key::from("raw"), &row),
        }
    }
}

/// Its output cannot be read back in any encoding, and neither can its arguments if they hold one.
#[derive(Serialize, Deserialize)]
struct Answer(Option<OneWay>);

const UNREADABLE: OneWay = OneWay {
    secret: 1,
    first: 2,
    second: None,
};

impl Thunk for Answer {
    const NAME: &'static str = "answer";
    const VERSION: u32 = 1;
    type Output = OneWay;

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<OneWay, Abort> {
        Ok(UNREADABLE)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_thunk_writes_or_gives_and_nobody_could_read_aborts_it() {
    let builder = crate::shape::builder()
        .replicas(1)
        .thunk::<PutSparse>()
        .thunk::<Answer>()
        .table(ONE_WAY)
        .table(ROWS);
    let database = builder.open().await.expect("threads and memory");
    for in_table in [true, false] {
        let refused = database.submit(&PutSparse { in_table, note: None }).await;
        let Err(SubmitError::Aborted {
            abort: Abort::Malformed(why),
            ..
        }) = refused
        else {
            panic!("{refused:?}")
        };
        assert!(why.contains("secret"), "{why}");
        let committed = database
            .submit(&PutSparse {
                in_table,
                note: Some(2),
            })
            .await;
        assert!(committed.is_ok(), "{committed:?}");
    }
    let arguments = database.submit(&Answer(Some(UNREADABLE))).await;
    assert!(matches!(arguments, Err(SubmitError::Arguments(_))), "{arguments:?}");
    let output = database.submit(&Answer(None)).await;
    let Err(SubmitError::Aborted { abort, .. }) = output else {
        panic!("{output:?}")
    };
    assert!(abort.to_string().contains("secret"), "{abort}");
    database.shutdown().await;
}
