//! The largest value there can be goes the whole way.

use plimsoll::key::{Key, Value};
use plimsoll::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use plimsoll::thunk::{Get, Put};

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_value_is_put_under_the_longest_key_and_got() {
    let database = crate::shape::builder().replicas(1).open().await;
    let database = database.expect("threads and memory");
    let (key, value) = (Key::new([b'k'; KEY_BYTES_MAX]), Value::new(vec![7; VALUE_BYTES_MAX]));
    let entries = vec![(key.clone(), value.clone())];
    database.submit(&Put { entries }).await.expect("exactly at the limits");
    assert_eq!(database.get(key.clone()).await.expect("alive"), Some(value.clone()));
    let got = database
        .submit(&Get {
            keys: vec![key.clone()],
        })
        .await;
    assert_eq!(got.expect("an output has room for it").output, [Some(value)]);
    let entries = vec![(key, Value::new(vec![7; VALUE_BYTES_MAX + 1]))];
    let refused = database.submit(&Put { entries }).await.unwrap_err().to_string();
    assert!(refused.contains("1048577 bytes"), "{refused}");
    database.shutdown().await;
}
