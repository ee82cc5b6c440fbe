//! The pages as the program writes and serves them. Their scripts do not run here.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use plimsoll_sim::internal::page::of_placement;
use plimsoll_sim::internal::placement::trial::try_out;
use plimsoll_sim::internal::placement::{Aim, Wish, propose};
use serde_json::Value;

fn simulator(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll-sim"));
    command
        .args(arguments.split(' '))
        .args(["--set", "world.load_s=2", "--set", "world.warm_up_s=0"]);
    command
}

/// The page that the program writes. It must end with `status`.
fn page(name: &str, arguments: &str, status: i32) -> String {
    let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("pages-{name}.html"));
    let output = simulator(arguments)
        .arg("--html")
        .arg(&file)
        .output()
        .expect("it was built");
    assert_eq!(output.status.code(), Some(status), "{output:?}");
    fs::read_to_string(file).expect("it was written")
}

#[test]
fn the_diagram_has_the_way_of_the_slowest_transaction_through_its_node() {
    let page = page("run", "run list-append", 0);
    let data = page.split("id=\"recording\">").nth(1).unwrap().split('<').next();
    let data: Value = serde_json::from_str(data.unwrap()).unwrap();
    let mut operations = data["operations"].as_array().unwrap().iter();
    let marked = operations.find(|one| one["mark"] == 0).unwrap();
    let station = &marked["stations"][marked["calls"][0]["node"].as_u64().unwrap() as usize];
    let moments = [
        &marked["from"],
        &station["durable"],
        &station["ordered"],
        &marked["until"],
    ];
    assert!(moments.map(|at| at.as_u64().unwrap()).is_sorted(), "{marked}");
}

#[test]
fn the_timeline_names_each_lasting_fault_and_shows_lone_commits() {
    let settings = "--set faults.lasting=true --set workload.arrivals={closed={think_ms=500}}";
    let page = page("lasting", &format!("run five-regions {settings}"), 0);
    let (timeline, _) = page.split_once("id=\"recording\"").unwrap();
    assert_eq!(timeline.matches(" s on: n").count(), 2);
    assert!(timeline.contains("<circle"));
}

#[test]
fn a_run_opens_on_its_summary_and_timeline_and_is_compared_with_the_nearest_majority() {
    let page = page(
        "summary",
        "run three-regions --set faults.crash=[{place=2,at_s=1.5}]",
        0,
    );
    let parts = [
        "<h2>Summary</h2>",
        "<th>p50/limit</th>",
        "<h2>Timeline</h2>",
        "from 1.50 s on: ",
        "<canvas",
    ];
    let offsets = parts.map(|part| page.find(part).expect(part));
    assert!(offsets.is_sorted(), "{offsets:?}");
    // Ireland's nearest majority is with Virginia. Without leads it would wait 102.2 ms, for Tokyo.
    let ireland = page
        .lines()
        .find(|line| line.starts_with("<tr><td>eu-west-1<"))
        .unwrap();
    assert_eq!(ireland.split("</td><td>").nth(4), Some("70.5"), "{ireland}");
}

#[test]
fn the_page_of_a_sweep_has_the_shrunk_failure_and_the_slowest_recovery() {
    let faults =
        "--set faults.planted=stale-strict-read --set faults.crash=[{place=1,at_s=0.8}] --set faults.hosts_live=true";
    let page = page("sweep", &format!("sweep list-append --seeds 1..2 {faults}"), 1);
    for part in [
        "href=\"#seed-1\"",
        "still fails with 0 of the 1 faults",
        "[world]",
        "--around 0.800s",
    ] {
        assert!(page.contains(part), "{part} in {page}");
    }
}

#[test]
fn simulated_runs_confirm_the_computed_cost_of_each_death() {
    let text = "clients = { office = 1 }\nregions = ['a', 'b', 'c']\npresent = { a = 1 }\n\
                rtt_ms = { office = { a = 10, b = 30, c = 70 }, a = { b = 20, c = 60 }, b = { c = 50 } }";
    let mut wish: Wish = toml::from_str(text).unwrap();
    let proposals = propose(&wish, 3, Aim::Mean, 1).unwrap();
    let trials = try_out(&wish, &proposals[0], 1).unwrap();
    let cases = &trials[0].cases;
    assert!(cases.iter().map(|case| case.least.mean_ms).eq([30.0, 80.0, 70.0, 30.0]));
    for case in cases {
        let above_ms = case.mean_ms() - case.least.mean_ms;
        // A handle whose own node is dead may have gone on to c during the stall, which is 40 ms
        // further than b. It stays there.
        let is_at_c = case.name() == "a" && (40.0..45.0).contains(&above_ms);
        assert!(
            (0.0..5.0).contains(&above_ms) || is_at_c,
            "{} dead: {above_ms}",
            case.name()
        );
    }
    assert!(cases[1].longest_ms > 2.0 * cases[0].longest_ms);
    let page = of_placement(&proposals, &trials, "again");
    assert!(page.contains("every check passed") && page.contains("Without a there is no majority"));
    wish.present.insert("b".to_owned(), 0);
    assert!(try_out(&wish, &proposals[0], 1).unwrap_err().starts_with("present:"));
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn watch_serves_its_own_page_and_refuses_those_of_other_sites() {
    let mut server = Server(simulator("watch three-regions").stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(server.0.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    let address = line.split('/').nth(2).unwrap();
    let _unused = TcpStream::connect(address).unwrap();
    let crash = r#"{"click":{"node":[2,"crash"]}}"#;
    let foreign = format!("{address}\r\nOrigin: http://example.com");
    let embedded = format!("{address}\r\nSec-Fetch-Site: cross-site");
    for (request, host, body, told) in [
        ("GET /", address, "", "<canvas"),
        ("GET /", "example.com", "", "403 Forbidden"),
        ("GET /report", &embedded, "", "403 Forbidden"),
        ("GET /../Cargo.toml", address, "", "404 Not Found"),
        ("POST /order", address, "{", "400 Bad Request"),
        ("POST /order", address, r#"{"seek":1000000}"#, "\"now_us\":1000000"),
        ("POST /order", &foreign, crash, "403 Forbidden"),
        ("POST /order", address, crash, "n3 crashes"),
        ("GET /watched.toml", address, "", "at_s = 1.001"),
        ("GET /report", address, "", "Around 1.001 s"),
    ] {
        let (mut stream, mut response, length) = (TcpStream::connect(address).unwrap(), String::new(), body.len());
        write!(
            stream,
            "{request} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.contains(told), "{request}: {response}");
    }
}
