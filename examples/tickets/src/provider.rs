//! Stands for a payment provider, which a real shop would call over HTTP.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// It charges once for each key, declines the customer `mallory`, and loses every third first answer.
#[derive(Default)]
pub struct Provider {
    receipts: Mutex<BTreeMap<String, String>>,
}

impl Provider {
    /// Returns the receipt, or `None` if the card is declined.
    pub async fn charge(&self, key: &str, customer: &str, cents: i64) -> io::Result<Option<String>> {
        tokio::time::sleep(Duration::from_millis(300)).await;
        if customer == "mallory" {
            return Ok(None);
        }
        let mut receipts = self.receipts.lock().unwrap_or_else(PoisonError::into_inner);
        if !receipts.contains_key(key) {
            eprintln!("provider: {customer:?} is charged {cents} cents");
            receipts.insert(key.to_owned(), format!("R-{key:.8}"));
            if receipts.len() % 3 == 1 {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
        }
        Ok(receipts.get(key).cloned())
    }
}
