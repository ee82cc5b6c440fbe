//! The program as its users call it: exit statuses, messages and files.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

/// Three regions with a second of load, the delays given one by one.
const SCENARIO: &str = r#"
description = "Three regions in a test."

[world]
regions = ["west", "middle", "east"]
load_s = 1
drain_s = 10

[world.rtt_ms]
west.middle = 20
west.east = 60
middle.east = 40

[workload]
kind = "list-append"
keys = 5
strict_reads = 0.2
snapshot_reads = 0.2
"#;

/// A folder of one test's own, removed when the test is over.
struct Folder(PathBuf);

impl Folder {
    fn new(test: &str) -> Self {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("command-line-{test}"));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("the folder for temporary files can be written");
        Self(path)
    }

    fn file(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// A scenario file of this text.
    fn scenario(&self, text: &str) -> String {
        let file = self.file("test.toml");
        fs::write(&file, text).expect("the folder for temporary files can be written");
        file
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

struct Ended {
    status: i32,
    out: String,
    error: String,
}

fn simulator(arguments: &[&str]) -> Ended {
    let output = Command::new(env!("CARGO_BIN_EXE_plimsoll-sim"))
        .args(arguments)
        .output();
    let Output { status, stdout, stderr } = output.expect("the program was built for this test");
    let text = |bytes| String::from_utf8(bytes).expect("the program prints text");
    Ended {
        status: status.code().expect("the program ends by itself"),
        out: text(stdout),
        error: text(stderr),
    }
}

/// Runs it with unusable arguments: status 64, nothing on standard output, and all of `says` on
/// standard error.
#[track_caller]
fn assert_unusable(arguments: &[&str], says: &[&str]) {
    let ended = simulator(arguments);
    assert_eq!(ended.status, 64, "{}", ended.error);
    assert_eq!(ended.out, "");
    for text in says {
        assert!(ended.error.contains(text), "{text:?} is not in:\n{}", ended.error);
    }
}

#[test]
fn a_sound_run_exits_with_0_and_writes_its_report_and_history() {
    let folder = Folder::new("sound");
    let (json, history) = (folder.file("report.json"), folder.file("history.edn"));
    let scenario = folder.scenario(SCENARIO);
    let ended = simulator(&["run", &scenario, "--seed", "3", "--json", &json, "--history", &history]);
    assert_eq!(ended.status, 0, "{}{}", ended.out, ended.error);
    assert_eq!(ended.error, "", "no progress where standard error is no terminal");
    assert!(
        ended.out.contains("checks passed") && ended.out.contains("list-append") && ended.out.contains("middle"),
        "{}",
        ended.out
    );
    assert!(
        !ended.out.contains("FAILED") && !ended.out.contains("undecided"),
        "{}",
        ended.out
    );
    let report: serde_json::Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    assert_eq!(
        (report["seed"].as_u64(), report["scenario"].as_str()),
        (Some(3), Some(&scenario[..]))
    );
    // West to east and back is 60 ms, by way of the middle or not; half of it for the other's
    // promise.
    assert_eq!(report["regions"]["west"]["bound_ms"], 30.0);
    let committed = report["transactions"]["committed"].as_u64().unwrap();
    assert!(committed > 20, "{committed}");
    assert!(fs::read_to_string(history).unwrap().lines().count() as u64 > 2 * committed);
}

#[test]
fn the_same_seed_gives_the_same_trace_and_history_in_every_process() {
    let folder = Folder::new("twice");
    let scenario = folder.scenario(SCENARIO);
    let run = |seed: &str, name: &str| {
        let history = folder.file(name);
        let ended = simulator(&["run", &scenario, "--seed", seed, "--history", &history]);
        let hash = ended
            .out
            .lines()
            .find(|line| line.starts_with("trace hash"))
            .map(str::to_owned);
        (hash.unwrap(), fs::read_to_string(history).unwrap())
    };
    let first = run("5", "a.jsonl");
    assert!(first == run("5", "b.jsonl"), "two runs of one seed differ");
    assert_ne!(first.0, run("6", "c.jsonl").0);
}

#[test]
fn a_failed_check_exits_with_1_and_says_how_to_replay_it() {
    let folder = Folder::new("failed");
    let scenario = folder.scenario(SCENARIO);
    // Nodes that hear nothing of each other answer nothing.
    let ended = simulator(&["run", &scenario, "--seed", "9", "--set", "faults.loss=1"]);
    assert_eq!(ended.status, 1, "{}", ended.error);
    assert!(ended.error.contains("settled failed: not-settled: "), "{}", ended.error);
    let replay = format!("plimsoll-sim run {scenario} --seed 9 --set 'faults.loss=1'");
    assert_eq!(ended.error.lines().last().map(str::trim), Some(&replay[..]));
    let words = shlex::split(&replay).unwrap();
    let words: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
    let again = simulator(&words);
    assert_eq!((again.status, again.error), (1, ended.error));
}

#[test]
fn a_run_that_cannot_be_judged_exits_with_2_and_says_why() {
    let folder = Folder::new("inconclusive");
    let cut = "\n[[faults.cut]]\nfrom = \"east\"\nto = \"west\"\nboth = true\n[[faults.cut]]\nfrom = \"east\"\nto = \"middle\"\nboth = true\n";
    let scenario = folder.scenario(&format!("{SCENARIO}deadline_ms = 1000\n{cut}"));
    let ended = simulator(&["run", &scenario]);
    assert_eq!(ended.status, 2, "{}{}", ended.out, ended.error);
    assert!(
        ended.error.contains("settled could not decide: ") && ended.error.contains("(size "),
        "{}",
        ended.error
    );
    let swept = simulator(&["sweep", &scenario, "--seeds", "1..2"]);
    let is_named = |line: &str| line.starts_with("undecided ") && line.ends_with("--seed 1");
    assert!(swept.status == 2 && swept.out.lines().any(is_named), "{}", swept.out);
}

#[test]
fn delays_are_read_from_a_file_beside_the_scenario_and_those_of_the_scenario_come_first() {
    let folder = Folder::new("delays");
    let text = SCENARIO.replace("west.east = 60\nmiddle.east = 40", "");
    let scenario = folder.scenario(&text.replace("load_s", "delays_file = \"own.csv\"\nload_s"));
    let (matrix, json) = (
        "from,west,middle,south\r\nmiddle,500,,1\r\n",
        folder.file("report.json"),
    );
    fs::write(folder.file("own.csv"), matrix).unwrap();
    let says = [
        "test.toml:6: world.delays_file",
        "own.csv has no round trip between west and east",
    ];
    assert_unusable(&["run", &scenario], &says);
    fs::write(folder.file("own.csv"), format!("{matrix}east, 100, 80, 1")).unwrap();
    assert_eq!(simulator(&["run", &scenario, "--json", &json]).status, 0);
    let report: serde_json::Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    assert_eq!(report["regions"]["west"]["bound_ms"], 50.0);
    assert_eq!(report["regions"]["east"]["bound_ms"], 80.0);
}

#[test]
fn a_study_says_what_has_changed_since_an_earlier_one() {
    let folder = Folder::new("against");
    let (scenario, json, page) = (
        folder.scenario(SCENARIO),
        folder.file("before.json"),
        folder.file("now.html"),
    );
    let study = |more: &[&str]| {
        let ended = simulator(
            &[
                &[
                    "study",
                    &scenario,
                    "--seeds",
                    "1..5",
                    "--set",
                    "world.warm_up_s=0.4",
                    "--vary",
                ],
                more,
            ]
            .concat(),
        );
        assert_eq!(ended.status, 0, "{}", ended.error);
        ended.out
    };
    study(&["workload.keys=5", "--json", &json]);
    let same = study(&["workload.keys=6,5", "--against", &json]);
    assert_eq!(
        ["unknown", "within chance"].map(|word| same.matches(word).count()),
        [3, 3],
        "{same}"
    );
    let far = "world.network.client_delay_ms=50";
    let worse = study(&["workload.keys=5", "--against", &json, "--set", far, "--html", &page]);
    assert_eq!(worse.matches("WORSE").count(), 3, "{worse}");
    assert_eq!(fs::read_to_string(page).unwrap().matches("WORSE").count(), 3);
    assert_unusable(&["study", &scenario, "--against", &json], &["vary the same keys"]);
    assert_unusable(&["study", &scenario, "--against", &scenario], &["study --json"]);
}

#[test]
fn the_logs_of_an_epoch_end_are_written_and_a_step_that_never_comes_is_named() {
    let folder = Folder::new("logs");
    let faults = "\n[[faults.crash]]\nplace = 1\nat_s = 0.3\n";
    let (scenario, file) = (folder.scenario(&format!("{SCENARIO}{faults}")), folder.file("logs"));
    let ended = simulator(&["logs", &scenario, &file, "--step", "2"]);
    assert_eq!(ended.status, 0, "{}", ended.error);
    let lines: Vec<&str> = ended.out.lines().collect();
    assert!(lines.len() == 3 && lines[0].starts_with("n1: "), "{}", ended.out);
    assert!(
        ended.out.contains("in the change that closes e1 it has promised"),
        "{}",
        ended.out
    );
    assert!(fs::metadata(&file).is_ok_and(|file| file.len() > 0));
    assert_unusable(
        &["logs", &scenario, &file, "--step", "1000"],
        &["never reach step 1000"],
    );
}

#[test]
fn help_and_version_are_no_mistakes_and_help_has_examples() {
    for arguments in [&["--help"][..], &["run", "--help"]] {
        let ended = simulator(arguments);
        assert_eq!(ended.status, 0);
        assert!(
            ended.out.contains("Examples:") && ended.out.contains("Exit status:"),
            "{}",
            ended.out
        );
    }
    assert_eq!(simulator(&["--version"]).status, 0);
}

#[test]
fn every_bundled_scenario_is_listed_with_its_description() {
    let ended = simulator(&["list"]);
    assert_eq!(ended.status, 0);
    for (name, description) in plimsoll_sim::internal::bundled::descriptions() {
        let line = ended
            .out
            .lines()
            .find(|line| line.split_whitespace().next() == Some(name));
        assert!(line.is_some_and(|line| line.ends_with(&description)), "{name}");
    }
}

#[test]
fn wrong_arguments_exit_with_64() {
    assert_unusable(&[], &["Usage"]);
    assert_unusable(&["fly"], &["fly"]);
    assert_unusable(&["run"], &["<SCENARIO>"]);
    assert_unusable(&["run", "three-regions", "--seed", "many"], &["--seed", "many"]);
    assert_unusable(&["run", "three-regions", "--sed", "1"], &["--sed", "--seed"]);
}

#[test]
fn a_history_of_unknown_form_is_refused_before_the_run() {
    let folder = Folder::new("form");
    let history = folder.file("history.xml");
    assert_unusable(
        &["run", "three-regions", "--history", &history],
        &[&history, ".edn", ".jsonl"],
    );
    assert!(!PathBuf::from(history).exists());
}

#[test]
fn a_missing_scenario_is_named_with_those_that_there_are() {
    let known = plimsoll_sim::internal::bundled::SCENARIOS
        .first()
        .map_or("", |(name, _)| name);
    assert_unusable(&["run", "no-such-scenario"], &["no-such-scenario", known]);
    assert_unusable(&["run", "no/such/file.toml"], &["no/such/file.toml", "cannot be read"]);
}

#[test]
fn a_broken_scenario_is_told_by_file_and_line() {
    let folder = Folder::new("broken");
    let scenario = folder.scenario("[world]\nregions = [\n");
    assert_unusable(&["run", &scenario], &[&format!("{scenario}:")]);
    let scenario = folder.scenario(&SCENARIO.replace("strict_reads", "strict_raeds"));
    let line = SCENARIO
        .lines()
        .position(|line| line.starts_with("strict_reads"))
        .unwrap()
        + 1;
    assert_unusable(
        &["run", &scenario],
        &[&format!("{scenario}:{line}"), "strict_raeds", "strict_reads"],
    );
    let scenario = folder.scenario(&SCENARIO.replace("\"list-append\"", "\"list-apend\""));
    assert_unusable(
        &["run", &scenario],
        &[&format!("{scenario}:"), "list-apend", "list-append", "counter"],
    );
    let scenario = folder.scenario(&SCENARIO.replace("strict_reads = 0.2", "strict_reads = 1.2"));
    assert_unusable(
        &["run", &scenario],
        &[&format!("{scenario}:{line}: workload.strict_reads"), "0 to 1"],
    );
}

#[test]
fn a_region_without_a_delay_is_told_by_both_names() {
    let folder = Folder::new("delay");
    let scenario = folder.scenario(&SCENARIO.replace("middle.east = 40", ""));
    assert_unusable(
        &["run", &scenario],
        &["no delay between middle and east", "world.rtt_ms"],
    );
}

#[test]
fn an_unusable_setting_is_told_by_its_key() {
    let folder = Folder::new("setting");
    let scenario = folder.scenario(SCENARIO);
    assert_unusable(
        &["run", &scenario, "--set", "workload.keys"],
        &["workload.keys", "key=value"],
    );
    assert_unusable(&["run", &scenario, "--set", "workload.keyz=1"], &["keyz", "keys"]);
    assert_unusable(
        &["run", &scenario, "--set", "workload.keys=0"],
        &["workload.keys", "at least 1", "given by a setting"],
    );
    let transfer = [
        "run",
        &scenario,
        "--set",
        "workload.kind=transfer",
        "--set",
        "workload.keys=1",
    ];
    assert_unusable(&transfer, &["workload.keys", "2"]);
}

#[test]
fn a_closed_standard_output_is_an_error_and_the_files_are_written_all_the_same() {
    let folder = Folder::new("closed-output");
    let (scenario, json) = (folder.scenario(SCENARIO), folder.file("report.json"));
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let ended = Command::new(env!("CARGO_BIN_EXE_plimsoll-sim"))
        .args(["run", &scenario, "--json", &json])
        .stdout(writer)
        .output()
        .expect("the program starts");
    let error = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(74), "{error}");
    assert!(error.contains("standard output cannot be written"), "{error}");
    assert!(fs::metadata(&json).is_ok_and(|file| file.len() > 0));
}

#[test]
fn a_run_and_a_sweep_can_be_kept_as_pages() {
    let folder = Folder::new("pages");
    let scenario = folder.scenario(SCENARIO);
    for (arguments, seeds) in [
        (["run", &scenario], ["--seed", "3"]),
        (["sweep", &scenario], ["--seeds", "1..3"]),
    ] {
        let page = folder.file(&format!("{}.html", arguments[0]));
        let ended = simulator(&[&arguments[..], &seeds, &["--html", &page]].concat());
        assert_eq!(ended.status, 0, "{}", ended.error);
        let text = fs::read_to_string(page).expect("it was written");
        let replay = format!("plimsoll-sim {} {scenario} {}", arguments[0], seeds.join(" "));
        assert!(text.starts_with("<!DOCTYPE html>") && text.contains(&replay), "{text}");
    }
}

#[test]
fn places_for_replicas_are_proposed_and_a_wish_that_cannot_be_is_named() {
    let folder = Folder::new("place");
    let file = folder.scenario("delays = 'aws'\nclients = { eu-west-1 = 2, eu-west-2 = 1 }");
    let found = simulator(&["place", "--clients", &file, "--show", "1"]);
    assert_eq!(found.status, 0, "{}", found.error);
    let is_told = found.out.starts_with("1. ") && found.out.contains("eu-west-1") && found.out.contains(" 67 %");
    assert!(is_told, "{}", found.out);
    assert_unusable(
        &["place", "--clients", &file, "--replicas", "9"],
        &[&file, "cannot place 9 replicas"],
    );
    let file = folder.scenario("client = { eu-west-1 = 2 }");
    assert_unusable(&["place", "--clients", &file], &[&file, "unknown field `client`"]);
}

/// The report of a run, without what depends on the file's name or on the machine's speed.
fn report_of(folder: &Folder, arguments: &[&str]) -> serde_json::Value {
    let json = folder.file("report.json");
    let ended = simulator(&[&["run", "--json", &json], arguments].concat());
    assert!(ended.status <= 1, "{}", ended.error);
    let text = fs::read_to_string(json).expect("the report is written");
    let mut report: serde_json::Value = serde_json::from_str(&text).expect("the report is JSON");
    for key in ["scenario", "wall_seconds", "events_per_second"] {
        report[key].take();
    }
    report
}

#[test]
fn a_copy_of_a_bundled_swarm_runs_the_same_test() {
    let folder = Folder::new("copy");
    let copy = folder.scenario(include_str!("../scenarios/swarm.toml"));
    let run = |name: &str, more: &[&str]| report_of(&folder, &[&[name, "--set", "world.load_s=3"], more].concat());
    let bundled = run("swarm", &[]);
    assert_eq!(bundled["checks"]["progress"], "pass");
    assert_eq!(run(&copy, &[]), bundled);

    let unasked = ["--set", "features.drawn=false", "--set", "checks.fail_on_stall=false"];
    let plain = run(&copy, &unasked);
    assert!(plain["trace_hash"] != bundled["trace_hash"] && plain["checks"]["progress"].is_null());
    let flags = ["--draw-features", "--fail-on-stall"];
    assert_eq!(run(&copy, &[&unasked[..], &flags].concat()), bundled);
}

/// With a failure timeout of ten minutes, the pause of a coordinator is a stall.
#[test]
fn a_shrunk_scenario_fails_without_the_flags_of_its_sweep() {
    let folder = Folder::new("shrunk-flags");
    let scenario = folder.scenario(
        "[world]
        regions = ['here']
        nodes_per_region = 3
        load_s = 14
        profile = { active_tick_ms = 30, suspect_after_ms = 600_000 }
        [workload]
        clients_per_region = 3
        arrivals.closed.think_ms = 200
        deadline_ms = 1000
        [faults]
        pause = [{ place = 1, at_s = 1, for_s = 13 }]",
    );
    // Seed 1 also draws a lasting cut, which leaves no majority.
    let sweep = ["sweep", &scenario, "--seeds", "2..3", "--shrink-to", &folder.file("")];
    let ended = simulator(&[&sweep[..], &["--fail-on-stall", "--draw-features"]].concat());
    assert_eq!(ended.status, 1, "{}", ended.error);
    let (_, replay) = ended.error.split_once("plimsoll-sim run ").unwrap();
    let shrunk = replay.trim_end().strip_suffix(" --seed 2").unwrap();
    assert_eq!(
        report_of(&folder, &[shrunk, "--seed", "2"])["checks"]["progress"],
        "fail"
    );
    let saved: toml::Table = fs::read_to_string(shrunk).unwrap().parse().unwrap();
    assert_eq!(saved["checks"]["strict"].as_bool(), Some(true));
    assert_eq!(saved["features"]["drawn"].as_bool(), Some(false));
}
