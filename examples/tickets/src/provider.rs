//! Stands for a payment provider, which a real shop would call over HTTP.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// It charges once for each key, declines the customer `mallory`, and loses every third first answer.
/// If `TICKETS_PROVIDER` has an address, it asks the server there instead.
#[derive(Default)]
pub struct Provider {
    receipts: Mutex<BTreeMap<String, String>>,
}

impl Provider {
    /// Returns the receipt, or `None` if the card is declined.
    pub async fn charge(&self, key: &str, customer: &str, cents: i64) -> io::Result<Option<String>> {
        if let Ok(address) = std::env::var("TICKETS_PROVIDER") {
            return ask(&address, &format!("{key} {cents} {customer}\n")).await.map(Some);
        }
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

/// Sends a line, and returns the line that comes back.
async fn ask(address: &str, line: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(line.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let whole = answer.strip_suffix('\n').ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(whole.to_owned())
}
