//! The shop's HTTP clients, and the comparison of what they were told with what is stored.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The order that crashes a broken build.
const POISON: u64 = 0;
const THINK_TIME: Duration = Duration::from_millis(300);
const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

/// An order and its acknowledged price, which a skipped call lacks.
pub(super) type Answer = (u64, Option<u64>);
type Rows = BTreeMap<u64, Value>;

/// What all clients share.
#[derive(Default)]
pub(super) struct Customers {
    pub(super) nodes: Vec<SocketAddr>,
    pub(super) orders: AtomicU64,
    pub(super) commits: AtomicU64,
    pub(super) repeats: AtomicU64,
    pub(super) last_price: AtomicU64,
    pub(super) is_poisoned: AtomicBool,
    pub(super) is_over: AtomicBool,
}

impl Customers {
    /// One client. Whenever the price changes, it repeats its last calls under their ids.
    pub(super) async fn shop(self: Arc<Self>) -> Result<Vec<Answer>, String> {
        let mut calls: Vec<(TransactionId, Answer)> = Vec::new();
        while !self.is_over.load(Relaxed) {
            let (id, order) = (Plimsoll::new_id(), self.orders.fetch_add(1, Relaxed) + 1);
            let price = self.buy(id, order).await?;
            if let Some(price) = price {
                self.last_price.store(price, Relaxed);
                self.commits.fetch_add(1, Relaxed);
            }
            if calls.last().is_some_and(|(_, (_, before))| *before != price) {
                for &(id, (order, first)) in calls.iter().rev().take(3) {
                    let again = self.buy(id, order).await?;
                    if again != first {
                        return Err(format!("order {order} ({id}) cost {first:?}, but its retry {again:?}"));
                    }
                    self.repeats.fetch_add(1, Relaxed);
                }
            }
            calls.push((id, (order, price)));
            // Uneven, or all clients would call in bursts that most kills miss.
            sleep(THINK_TIME.mul_f64(0.5 + (order % 11) as f64 / 10.0)).await;
        }
        Ok(calls.into_iter().map(|(_, answer)| answer).collect())
    }

    /// The call is either skipped, or voided and then run by the build of the rollback.
    pub(super) async fn poison(self: Arc<Self>) -> Result<Vec<Answer>, String> {
        self.is_poisoned.store(true, Relaxed);
        let price = self.buy(Plimsoll::new_id(), POISON).await?;
        self.is_poisoned.store(false, Relaxed);
        Ok(vec![(POISON, price)])
    }

    /// Tries one node after the other under the same id, until one tells the outcome.
    async fn buy(&self, id: TransactionId, order: u64) -> Result<Option<u64>, String> {
        let (thunk, mut turn) = (["buy", "buy_declared"][order as usize % 2], order as usize / 2);
        let head = format!("POST /v1/call/{thunk} HTTP/1.0\r\nIdempotency-Key: {}", id.uuid());
        loop {
            let node = self.nodes[turn % self.nodes.len()];
            match request(node, &head, &json!({ "order": order }).to_string()).await {
                Some((200, body)) if body["output"].is_u64() => return Ok(body["output"].as_u64()),
                // A call that runs beside the poison call may be skipped with it.
                Some((409, body)) if body["reason"].to_string().contains("skipped") => return Ok(None),
                None | Some((503 | 504, _) | (_, Value::Null)) => sleep(THINK_TIME).await,
                Some((status, body)) => return Err(format!("order {order} got {status} from {node}: {body}")),
            }
            turn += 1;
        }
    }
}

/// The status and the body, which is null unless it is JSON. `None` if the node does not answer.
async fn request(node: SocketAddr, head: &str, body: &str) -> Option<(u16, Value)> {
    let text = format!("{head}\r\nHost: {node}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let exchange = spawn_blocking(move || {
        let mut stream = TcpStream::connect_timeout(&node, HTTP_TIMEOUT)?;
        stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
        stream.write_all(text.as_bytes())?;
        io::read_to_string(stream)
    });
    let response = exchange.await.ok()?.ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).unwrap_or_default()))
}

pub(super) async fn is_ready(node: SocketAddr) -> bool {
    matches!(request(node, "GET /readyz HTTP/1.0", "").await, Some((200, _)))
}

/// Checks the data of a node, once every call has its answer.
pub(super) async fn audit(node: SocketAddr, answers: &[Answer]) -> Result<(), String> {
    compare(answers, &scan(node, "receipts").await?, &scan(node, "tills").await?)
}

async fn scan(node: SocketAddr, table: &str) -> Result<Rows, String> {
    let (mut rows, mut failures) = (Rows::new(), 0);
    loop {
        let from = rows.last_key_value().map_or(0, |(key, _)| key + 1);
        let head = format!("GET /v1/scan?table={table}&from={from}&limit=500 HTTP/1.0");
        match request(node, &head, "").await {
            Some((200, page)) => {
                let entries = page["entries"].as_array().into_iter().flatten();
                rows.extend(entries.filter_map(|row| Some((row["key"].as_u64()?, row["value"].clone()))));
                if page["next"].is_null() {
                    return Ok(rows);
                }
            }
            other if failures == 20 => return Err(format!("cannot scan {table}: {other:?}")),
            _ => {
                failures += 1;
                sleep(THINK_TIME).await;
            }
        }
    }
}

fn compare(answers: &[Answer], receipts: &Rows, tills: &Rows) -> Result<(), String> {
    let mut told: BTreeMap<u64, Vec<u64>> = receipts.keys().map(|order| (*order, Vec::new())).collect();
    for (order, price) in answers {
        told.entry(*order).or_default().extend(price);
    }
    for (order, prices) in &told {
        let stored = receipts.get(order).cloned().unwrap_or(json!([]));
        if stored != json!(prices) {
            return Err(format!(
                "order {order} was acknowledged at {prices:?}, but is stored with {stored}"
            ));
        }
    }
    let paid: u64 = told.values().flatten().sum();
    match tills.values().filter_map(Value::as_u64).sum::<u64>() {
        takings if takings == paid => Ok(()),
        takings => Err(format!("the tills hold {takings}, but {paid} was paid")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_changed_doubled_or_unacknowledged_charge_fails_the_audit() {
        let passes = |receipts: &str, takings: u64| {
            let (receipts, tills) = (serde_json::from_str(receipts).unwrap(), [(0, json!(takings))].into());
            compare(&[(1, Some(5)), (2, None)], &receipts, &tills).is_ok()
        };
        assert!(passes(r#"{"1":[5]}"#, 5) && !passes(r#"{"1":[5]}"#, 10));
        for wrong in ["{}", r#"{"1":[6]}"#, r#"{"1":[5,5]}"#, r#"{"1":[5],"2":[5]}"#] {
            assert!(!passes(wrong, 5), "{wrong}");
        }
    }
}
