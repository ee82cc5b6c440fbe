//! Transfers in a closed loop, from one thread that costs less than any server it measures.
//!
//! Each connection sends DEPTH transfers at once, and the next ones when all are answered. The
//! result is one line of JSON with the fields that `plimsoll bench --json` has for it.

#![allow(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

mod protocol;

use std::error::Error;
use std::io::{ErrorKind, Read, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};

use protocol::{Accounts, Protocol};

const USAGE: &str = "usage: plimsoll-load redis|http|etcd ADDRESS CLIENTS DEPTH SECONDS";

/// How long the load runs before it is measured, as in benches/peers.py.
const WARM_UP: Duration = Duration::from_millis(500);

/// A server that answers nothing for this long has failed.
const PATIENCE: Duration = Duration::from_secs(10);

struct Connection {
    stream: mio::net::TcpStream,
    received: Vec<u8>,
    sent_at: Instant,
}

impl Connection {
    /// The socket's buffer is empty by now, and takes the whole request.
    fn send(&mut self, request: &str) -> std::io::Result<()> {
        self.received.clear();
        self.sent_at = Instant::now();
        self.stream.write_all(request.as_bytes())
    }

    fn receive(&mut self, buffer: &mut [u8]) -> Result<(), Box<dyn Error>> {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => return Err("the server has closed a connection".into()),
                Ok(count) => {
                    self.received.extend_from_slice(&buffer[..count]);
                    if count < buffer.len() {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn main() -> ExitCode {
    match run(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    let [protocol, address, clients, depth, seconds] = arguments else {
        return Err(USAGE.into());
    };
    let (clients, depth): (usize, usize) = (clients.parse()?, depth.parse()?);
    if depth == 0 || clients == 0 || clients % depth != 0 {
        return Err("CLIENTS must be a multiple of DEPTH, and both at least 1".into());
    }
    let (protocol, measured) = (
        Protocol::new(protocol, address, depth)?,
        Duration::try_from_secs_f64(seconds.parse()?)?,
    );
    let (mut poll, mut connections) = (Poll::new()?, Vec::new());
    for number in 0..clients / depth {
        let stream = std::net::TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = mio::net::TcpStream::from_std(stream);
        poll.registry()
            .register(&mut stream, Token(number), Interest::READABLE)?;
        let (received, sent_at) = (Vec::new(), Instant::now());
        connections.push(Connection {
            stream,
            received,
            sent_at,
        });
    }
    let mut accounts = Accounts::new();
    for connection in &mut connections {
        connection.send(&protocol.request(&mut accounts))?;
    }
    let from = Instant::now() + WARM_UP;
    let (mut events, mut buffer, mut latencies) = (Events::with_capacity(1_024), vec![0; 64 << 10], Vec::new());
    while Instant::now() < from + measured {
        poll.poll(&mut events, Some(PATIENCE))?;
        if events.is_empty() {
            return Err(format!("no answer within {PATIENCE:?}").into());
        }
        for event in &events {
            let connection = &mut connections[event.token().0];
            connection.receive(&mut buffer)?;
            if protocol.is_answered(&connection.received)? {
                let now = Instant::now();
                if (from..from + measured).contains(&now) {
                    latencies.push(now - connection.sent_at);
                }
                connection.send(&protocol.request(&mut accounts))?;
            }
        }
    }
    latencies.sort_unstable();
    let ms = |percent: usize| {
        latencies
            .get(latencies.len() * percent / 100)
            .map(|latency| latency.as_secs_f64() * 1e3)
    };
    let (p50, p99) = ms(50).zip(ms(99)).ok_or("nothing was committed")?;
    let rate = (latencies.len() * depth) as f64 / measured.as_secs_f64();
    println!(r#"{{"throughput":{rate:.1},"latency_ms":{{"p50":{p50:.3},"p99":{p99:.3}}}}}"#);
    Ok(())
}
