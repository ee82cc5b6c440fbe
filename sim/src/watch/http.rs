//! Serves a session to a browser on the same machine: one request on each connection.
//!
//! Each connection has a thread, because browsers open connections that they do not use. The
//! session stays on the caller's thread. Requests that pages of other sites make are refused.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use super::Session;

const REQUEST_BYTES_MAX: u64 = 64 << 10;
const PATIENCE: Duration = Duration::from_secs(300);

struct Request {
    method: String,
    path: String,
    /// Whether it names this machine, and comes from no page of another site.
    is_local: bool,
    body: Vec<u8>,
}

/// A request with the way back for the response, or why no more will come.
type Incoming = io::Result<(Request, Sender<String>)>;

/// Serves the page of `session` until the listener fails. Returns that error.
pub fn serve(mut session: Session, listener: TcpListener) -> io::Error {
    let (sender, requests) = channel();
    if let Err(error) = thread::Builder::new().spawn(move || accept(&listener, &sender)) {
        return error;
    }
    loop {
        match requests.recv().unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok((request, back)) => drop(back.send(respond(&mut session, &request))),
            Err(error) => return error,
        }
    }
}

fn accept(listener: &TcpListener, requests: &Sender<Incoming>) {
    for stream in listener.incoming() {
        let sender = requests.clone();
        let begun = stream.and_then(|stream| thread::Builder::new().spawn(move || converse(&stream, &sender)));
        if let Some(error) = begun
            .err()
            .filter(|error| error.kind() != io::ErrorKind::ConnectionAborted)
        {
            let _ = requests.send(Err(error));
            return;
        }
    }
}

/// Answers one request. A connection that fails, or that does not speak HTTP, is just closed.
fn converse(mut stream: &TcpStream, requests: &Sender<Incoming>) -> Option<()> {
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.set_write_timeout(Some(PATIENCE)).ok()?;
    let (back, response) = channel();
    requests.send(Ok((read(stream)?, back))).ok()?;
    stream.write_all(response.recv().ok()?.as_bytes()).ok()
}

fn read(stream: impl Read) -> Option<Request> {
    let (mut reader, mut head) = (BufReader::new(stream.take(REQUEST_BYTES_MAX)), Vec::new());
    while !head.ends_with(b"\r\n\r\n") {
        reader.read_until(b'\n', &mut head).ok().filter(|bytes| *bytes > 0)?;
    }
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut parsed = httparse::Request::new(&mut headers);
    parsed.parse(&head).ok()?;
    let header = |name: &str| {
        let found = parsed
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name))?;
        Some(String::from_utf8_lossy(found.value))
    };
    let length = header("content-length").map_or(Ok(0), |length| length.parse()).ok()?;
    let mut body = Vec::new();
    reader.take(length).read_to_end(&mut body).ok()?;
    let host = header("host")?;
    Some(Request {
        method: parsed.method?.to_owned(),
        path: parsed.path?.to_owned(),
        is_local: matches!(host.split(':').next(), Some("127.0.0.1" | "localhost"))
            && header("sec-fetch-site").is_none_or(|site| site == "none" || site == "same-origin")
            && header("origin").is_none_or(|origin| origin == format!("http://{host}")),
        body,
    })
}

fn respond(session: &mut Session, request: &Request) -> String {
    if !request.is_local {
        return response(
            "403 Forbidden",
            "text/plain",
            "open the address that the program has printed",
        );
    }
    let (kind, body) = match (request.method.as_str(), request.path.as_str()) {
        ("GET", "/") => ("text/html", Ok(include_str!("watch.html").to_owned())),
        ("GET", "/watch.css") => ("text/css", Ok(include_str!("watch.css").to_owned())),
        ("GET", "/watch.js") => ("text/javascript", Ok(include_str!("watch.js").to_owned())),
        ("GET", "/pictures.js") => ("text/javascript", Ok(include_str!("pictures.js").to_owned())),
        ("GET", "/watched.toml") => ("application/toml", session.file()),
        ("GET", "/report") => ("text/html", session.report()),
        ("POST", "/order") => {
            let order = serde_json::from_slice(&request.body).map_err(|error| error.to_string());
            let picture = order.and_then(|order| session.obey(order));
            ("application/json", picture.map(|picture| picture.to_string()))
        }
        _ => return response("404 Not Found", "text/plain", "there is no such page"),
    };
    match body {
        Ok(body) => response("200 OK", kind, &body),
        Err(why) => response("400 Bad Request", "text/plain", &why),
    }
}

fn response(status: &str, kind: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}; charset=utf-8\r\nContent-Length: {}\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}
