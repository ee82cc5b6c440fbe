//! A known-answer test of the Arrow library, which a database runs when it opens.
//!
//! A program may link any version of the series, but what the thunks store is part of their
//! outcomes, and so must not change with that version.

use std::sync::Arc;

use arrow_array::types::Int32Type;
use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, LargeStringArray, ListArray,
    RecordBatch, StringArray, StructArray, TimestampMicrosecondArray,
};
use arrow_select::concat::concat_batches;
use arrow_select::interleave::interleave_record_batch;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{decode, encode};

/// What version 60.1.0 gives.
const FINGERPRINT: u64 = 4_313_711_168_258_502_992;

/// Whether the library reads, combines and writes a sample of each kind of column as expected.
pub fn are_bytes_unchanged() -> bool {
    fingerprint() == Some(FINGERPRINT)
}

fn fingerprint() -> Option<u64> {
    let given = encode(&sample()?).ok()?;
    let read = decode(&given).ok()?;
    let appended = concat_batches(&read.schema(), [&read, &read.slice(1, 2)]).ok()?;
    let upserted = interleave_record_batch(&[&appended, &read], &[(0, 4), (1, 0), (0, 1)]).ok()?;
    let stored = [given, encode(&appended).ok()?, encode(&upserted).ok()?];
    let fold = |hash, value: &crate::key::Value| xxh3_64_with_seed(value.as_bytes(), hash);
    Some(stored.iter().fold(0, fold))
}

fn sample() -> Option<RecordBatch> {
    let numbers: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, Some(-3)]));
    let times = TimestampMicrosecondArray::from(vec![0, 1, 2]).with_timezone("+01:00");
    let lists = ListArray::from_iter_primitive::<Int32Type, _, _>([Some(vec![Some(1), None]), None, Some(vec![])]);
    let nested = StructArray::try_from(vec![("number", Arc::clone(&numbers))]).ok()?;
    let columns: [(&str, ArrayRef); 10] = [
        ("number", numbers),
        (
            "flag",
            Arc::new(BooleanArray::from(vec![Some(true), Some(false), None])),
        ),
        ("float", Arc::new(Float64Array::from(vec![0.5, -0.0, 1e300]))),
        ("decimal", Arc::new(Decimal128Array::from(vec![1, -2, 3]))),
        ("time", Arc::new(times)),
        ("text", Arc::new(StringArray::from(vec![None, Some("ann"), Some("")]))),
        ("long text", Arc::new(LargeStringArray::from(vec!["a", "bc", "def"]))),
        ("bytes", Arc::new(BinaryArray::from_vec(vec![b"\xff", b"", b"\0\0"]))),
        ("list", Arc::new(lists)),
        ("nested", Arc::new(nested)),
    ];
    RecordBatch::try_from_iter(columns).ok()
}
