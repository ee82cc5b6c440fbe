//! One interface for the rows of the table: each gives results until it fails.

use std::time::{Duration, SystemTime};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll::Plimsoll;
use plimsoll::key::KeyRange;
use plimsoll::net::{Caller, Credentials};
use plimsoll::role::Client;
use plimsoll::runtime::{Live, Watch};
use plimsoll::table::Feed;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

use super::first::{ask, tell};
use super::{CLOSED, OPEN, PATIENCE, Site, registry};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    /// The program's own handle on an embedded database.
    Direct,
    /// That handle, limited to a client.
    Embedded,
    Quic,
    Http,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Action,
    Query,
    Live,
    /// Several live queries on one stream.
    LiveList,
    DryRun,
    Call,
    Watch,
    Feed,
}

pub(super) struct Way<'a> {
    site: &'a Site,
    entry: Entry,
    client: Client,
    /// What the function is to do, or the prefix to watch.
    how: &'a str,
    /// `None` over HTTP.
    database: Option<Plimsoll>,
    live: Option<Live<String>>,
    watch: Option<Watch>,
    events: Option<Lines<BufReader<TcpStream>>>,
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

impl<'a> Way<'a> {
    pub(super) async fn open(site: &'a Site, row: (Path, Entry), client: Client, how: &'a str) -> Self {
        let way = Self::expiring(site, row, (client, Duration::from_secs(86_400)), how);
        way.await.expect("the node is reached")
    }

    /// The same with a certificate that lasts only so long.
    pub(super) async fn expiring(
        site: &'a Site,
        (path, entry): (Path, Entry),
        (client, lasts): (Client, Duration),
        how: &'a str,
    ) -> Option<Self> {
        let database = match path {
            Path::Direct => Some(site.embedded.clone()),
            Path::Embedded => Some(site.embedded.limited_to(client.clone())),
            Path::Quic => {
                #[allow(clippy::disallowed_methods, reason = "certificates expire in real time")]
                let (authority, ends) = (site.cluster.authority(), SystemTime::now() + lasts);
                let issued = authority.issue(&Caller::Writer(client.clone()), Some(ends)).unwrap();
                let credentials = Credentials::from_pem(&issued.certificate, &issued.key, authority.certificate());
                let builder = Plimsoll::remote(credentials.ok()?).node(3, site.cluster.address(3));
                Some(
                    builder
                        .registry(registry("first"))
                        .deadline(PATIENCE)
                        .open()
                        .await
                        .ok()?,
                )
            }
            Path::Http => None,
        };
        Some(Self {
            site,
            entry,
            client,
            how,
            database,
            live: None,
            watch: None,
            events: None,
        })
    }

    /// Makes another call, or waits for the next event of the stream.
    pub(super) async fn next(&mut self) -> Result<String, String> {
        let Some(database) = &self.database else {
            return self.next_over_http().await;
        };
        match self.entry {
            Entry::Action => Err(super::action::error_of(database, self.how).await),
            Entry::Query => database.query(&ask(self.how)).await.map_err(text),
            Entry::Call => Ok(database.submit(&tell(self.how)).await.map_err(text)?.output),
            Entry::DryRun => database
                .dry_run(&tell(self.how))
                .await
                .map_err(text)?
                .outcome
                .map_err(text),
            Entry::Live | Entry::LiveList => {
                let live = match &mut self.live {
                    Some(live) => live,
                    none => none.insert(database.live(&ask(self.how)).await.map_err(text)?),
                };
                Ok(live.next().await.map_err(text)?.output)
            }
            Entry::Feed => {
                let feed = Feed::new("copy", if self.how == "open" { OPEN } else { CLOSED });
                let mut consumer = database.consume(feed, None).await.map_err(text)?;
                Ok(format!("{:?}", consumer.next().await.map_err(text)?.rows))
            }
            Entry::Watch => {
                let range = KeyRange::prefix(format!("{}/", self.how).as_str().into());
                let watch = self.watch.get_or_insert_with(|| database.watch(range));
                Ok(format!("{:?}", watch.next().await.map_err(text)?.changes))
            }
        }
    }

    async fn next_over_http(&mut self) -> Result<String, String> {
        let mut lines = match self.events.take() {
            Some(lines) => lines,
            None => self.request().await,
        };
        let mut status = String::new();
        while let Some(line) = lines.next_line().await.map_err(text)? {
            if line.starts_with("HTTP/") {
                status = line;
            } else if let Ok(json @ Value::Object(_)) = serde_json::from_str(line.trim_start_matches("data:"))
                // That is a heartbeat.
                && json != json!({})
            {
                self.events = line.starts_with("data:").then_some(lines);
                let result = json.get("output").or(json.get("changes")).or(json.get("batch"));
                return result.map(text).ok_or(format!("{status} {json}"));
            }
        }
        Err(format!("{status} has ended"))
    }

    /// HTTP/1.0 has no chunks, so events come as plain lines.
    async fn request(&self) -> Lines<BufReader<TcpStream>> {
        let arguments = json!({ "how": self.how });
        let encoded = utf8_percent_encode(&arguments.to_string(), NON_ALPHANUMERIC).to_string();
        let list = json!({ "subscriptions": [{ "query": "ask", "arguments": arguments }] });
        let (target, body) = match self.entry {
            Entry::Action => unreachable!("workers have no route"),
            Entry::Query => (format!("GET /v1/query/ask?args={encoded}"), String::new()),
            Entry::Live => (format!("GET /v1/live/ask?args={encoded}"), String::new()),
            Entry::LiveList => ("POST /v1/live".to_owned(), list.to_string()),
            Entry::DryRun => ("POST /v1/dry-run/call/tell".to_owned(), arguments.to_string()),
            Entry::Call => ("POST /v1/call/tell".to_owned(), arguments.to_string()),
            Entry::Feed => (
                format!("POST /v1/feeds/{}/next", self.how),
                json!({ "mark": null }).to_string(),
            ),
            Entry::Watch => (format!("GET /v1/watch?prefix={}/", self.how), String::new()),
        };
        let (name, length) = (&self.client.name, body.len());
        let request = format!(
            "{target} HTTP/1.0\r\nHost: x\r\nAuthorization: Bearer 0123456789abcdef-{name}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let mut stream = TcpStream::connect(self.site.service.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        BufReader::new(stream).lines()
    }
}
