//! Transfers over HTTP, from connections that each send the next request when the last one is
//! answered: `cargo bench -p plimsoll-http --bench calls -- NODE CONNECTIONS SECONDS`, where a node
//! is `127.0.0.1:7480`.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark reads the clock, and ends with what fails"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ACCOUNTS: u64 = 100_000;

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .collect();
    let [node, connections, seconds] = &arguments[..] else {
        println!("give a node, a number of connections and seconds, as in 127.0.0.1:7480 64 10");
        return;
    };
    let (connections, seconds): (u64, u64) = (connections.parse().unwrap(), seconds.parse().unwrap());
    let is_over = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..connections)
        .map(|client| tokio::spawn(transfer(node.clone(), client, Arc::clone(&is_over))))
        .collect();
    let began = Instant::now();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    is_over.store(true, Ordering::Relaxed);
    let mut latencies = Vec::new();
    for client in clients {
        latencies.extend(client.await.unwrap());
    }
    let passed = began.elapsed().as_secs_f64();
    latencies.sort_unstable();
    let at = |part: f64| latencies[((latencies.len() - 1) as f64 * part) as usize].as_secs_f64() * 1000.0;
    let rate = latencies.len() as f64 / passed;
    println!(
        "{rate:.0} transfers/s over {connections} connections; ms: p50 {:.2}, p99 {:.2}, p99.9 {:.2}",
        at(0.5),
        at(0.99),
        at(0.999)
    );
}

/// *Gives* how long each took.
async fn transfer(node: String, client: u64, is_over: Arc<AtomicBool>) -> Vec<Duration> {
    let mut stream = TcpStream::connect(&node).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (mut latencies, mut answer, mut random) = (Vec::new(), vec![0; 4096], client + 1);
    while !is_over.load(Ordering::Relaxed) {
        let mut account = || {
            // A linear congruential generator is random enough to spread accounts.
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % ACCOUNTS
        };
        let (from, to) = (account(), account());
        let body = format!(r#"{{"from":{from},"to":{to},"amount":1,"start":1000000}}"#);
        let length = body.len();
        let request = format!(
            "POST /v1/call/workload.transfer@1 HTTP/1.1\r\nHost: {node}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let began = Instant::now();
        stream.write_all(request.as_bytes()).await.unwrap();
        let count = stream.read(&mut answer).await.unwrap();
        latencies.push(began.elapsed());
        let answer = String::from_utf8_lossy(&answer[..count]);
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with('}'), "{answer}");
    }
    latencies
}
