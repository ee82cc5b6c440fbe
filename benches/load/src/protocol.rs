//! A transfer as each server takes it, and when its answer is complete.

use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

const ACCOUNTS: u64 = 100_000;

/// Does what `workload.transfer` does: an account that was never written has a million.
const SCRIPT: &str = "local balances = redis.call('MGET', KEYS[1], KEYS[2]) \
    local from, to = tonumber(balances[1] or 1000000), tonumber(balances[2] or 1000000) \
    if from < 1 then return 0 end \
    redis.call('MSET', KEYS[1], from - 1, KEYS[2], to + 1) return 1";

/// Draws pairs of different accounts.
pub(crate) struct Accounts(u64);

impl Accounts {
    pub(crate) fn new() -> Self {
        Self(std::process::id().into())
    }

    fn below(&mut self, bound: u64) -> u64 {
        // A linear congruential generator is random enough to spread accounts.
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    fn pair(&mut self) -> (u64, u64) {
        let from = self.below(ACCOUNTS);
        (from, (from + 1 + self.below(ACCOUNTS - 1)) % ACCOUNTS)
    }
}

pub(crate) struct Protocol {
    server: Server,
    depth: usize,
}

enum Server {
    /// With the digest of the script. All transfers of a request share one `WAIT`.
    Redis(String),
    /// Several transfers go to the batch route.
    Plimsoll,
    /// Two blind puts through the JSON gateway.
    Etcd,
}

impl Protocol {
    pub(crate) fn new(name: &str, address: &str, depth: usize) -> Result<Self, Box<dyn Error>> {
        let server = match name {
            "redis" => Server::Redis(load_script(address)?),
            "http" => Server::Plimsoll,
            "etcd" if depth == 1 => Server::Etcd,
            _ => return Err(format!("there is no protocol `{name}` with a depth of {depth}").into()),
        };
        Ok(Self { server, depth })
    }

    pub(crate) fn request(&self, accounts: &mut Accounts) -> String {
        let pairs = (0..self.depth).map(|_| accounts.pair());
        let arguments = |(from, to)| format!(r#"{{"from":{from},"to":{to},"amount":1,"start":1000000}}"#);
        match &self.server {
            Server::Redis(digest) => {
                let transfer =
                    |(from, to): (u64, u64)| command(&["EVALSHA", digest, "2", &from.to_string(), &to.to_string()]);
                pairs.map(transfer).chain([command(&["WAIT", "1", "0"])]).collect()
            }
            Server::Plimsoll if self.depth == 1 => post(
                "/v1/call/workload.transfer@1",
                &pairs.map(arguments).collect::<String>(),
            ),
            Server::Plimsoll => {
                let call = |pair| format!(r#"{{"call":"workload.transfer@1","arguments":{}}}"#, arguments(pair));
                let calls: Vec<_> = pairs.map(call).collect();
                post("/v1/batch", &format!(r#"{{"transactions":[{}]}}"#, calls.join(",")))
            }
            Server::Etcd => {
                // Eight digits are valid Base64.
                let put = |account| format!(r#"{{"requestPut":{{"key":"{account:08}","value":"{account:08}"}}}}"#);
                let puts = |(from, to)| format!(r#"{{"success":[{},{}]}}"#, put(from), put(to));
                post("/v3/kv/txn", &pairs.map(puts).collect::<String>())
            }
        }
    }

    /// Whether these bytes are the whole answer. Returns an error if a transfer has not committed.
    pub(crate) fn is_answered(&self, received: &[u8]) -> Result<bool, Box<dyn Error>> {
        let text = str::from_utf8(received)?;
        let has_committed = match self.server {
            Server::Redis(_) if text.matches('\n').count() <= self.depth => return Ok(false),
            Server::Redis(_) => text.lines().all(|line| line == ":1" || line == ":2"),
            Server::Plimsoll | Server::Etcd => {
                let Some((head, body)) = text.split_once("\r\n\r\n") else {
                    return Ok(false);
                };
                let headers = head.lines().filter_map(|line| line.split_once(": "));
                let mut lengths = headers.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
                if body.len() < lengths.next().ok_or("the answer has no length")?.1.parse()? {
                    return Ok(false);
                }
                let marker = if matches!(self.server, Server::Etcd) {
                    r#""succeeded":true"#
                } else {
                    r#""committed""#
                };
                body.matches(marker).count() == self.depth
            }
        };
        match has_committed {
            true => Ok(true),
            false => Err(format!("a transfer has failed: {text}").into()),
        }
    }
}

fn post(path: &str, body: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// A command of Redis.
fn command(words: &[&str]) -> String {
    let mut text = format!("*{}\r\n", words.len());
    for word in words {
        text.extend(["$", &word.len().to_string(), "\r\n", word, "\r\n"]);
    }
    text
}

/// Gives Redis the script, and returns its digest.
fn load_script(address: &str) -> Result<String, Box<dyn Error>> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(command(&["SCRIPT", "LOAD", SCRIPT]).as_bytes())?;
    let mut lines = BufReader::new(stream).lines();
    match lines.next().transpose()?.unwrap_or_default() {
        length if length == "$40" => Ok(lines.next().ok_or("Redis has closed the connection")??),
        other => Err(format!("Redis has refused the script: {other}").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_when_it_is_whole_and_every_transfer_has_committed() {
        let judged = |server, text: &str| Protocol { server, depth: 2 }.is_answered(text.as_bytes()).ok();
        let redis = |text| judged(Server::Redis(String::new()), text);
        let answers = [
            ":1\r\n:1\r\n",
            ":1\r\n:1\r\n:2\r\n",
            ":1\r\n:0\r\n:2\r\n",
            ":1\r\n:1\r\n:0\r\n",
        ];
        assert_eq!(answers.map(redis), [Some(false), Some(true), None, None]);
        let http = |body| {
            judged(
                Server::Plimsoll,
                &format!("HTTP/1.1 200 OK\r\ncontent-length: 22\r\n\r\n{body}"),
            )
        };
        let bodies = [
            r#""committed""#,
            r#""committed""committed""#,
            r#""committed""unknown"  "#,
        ];
        assert_eq!(bodies.map(http), [Some(false), Some(true), None]);
    }
}
