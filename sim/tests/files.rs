//! Every kind of input file, as editors and spreadsheets save it; and users' text on a terminal.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use plimsoll_sim::internal::calibration::Calibration;
use plimsoll_sim::internal::study::Earlier;
use plimsoll_sim::scenario::Scenario;

const SCENARIO: &str = "[world]\nregions = [\"west\", \"east\"]\nload_s = 0.2\ndelays_file = \"delays.csv\"\n";
const MATRIX: &str = "from,west,east\nwest,0.3,70.5\neast,71,0.4\n";

/// The same text in the forms in which it may be saved.
fn saved(clean: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let spaced: String = clean.lines().map(|line| format!("\n \t\n  {line} \t\n")).collect();
    vec![
        clean.replace('\n', "\r").into(),
        spaced.into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into(),
    ]
}

/// Writes a file into a directory of this test's own.
fn write(test: &str, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("files-{test}"));
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(name), bytes).unwrap();
    folder.join(name)
}

/// The exit status of the simulator, and all that it printed.
fn simulator(arguments: &[&str], file: PathBuf) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll-sim"));
    let Output { status, stdout, stderr } = command.args(arguments).arg(file).output().unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

#[test]
fn a_scenario_and_its_delays_are_the_same_however_they_were_saved() {
    let load = |scenario: &[u8], matrix: &[u8]| {
        write("scenario", "delays.csv", matrix);
        Scenario::load(&write("scenario", "test.toml", scenario), &[]).map_err(|error| error.to_string())
    };
    let clean = load(SCENARIO.as_bytes(), MATRIX.as_bytes()).unwrap();
    assert_eq!(clean.world.rtt_ms["west"]["east"], 70.5);
    for scenario in saved(&format!("# A title\n{SCENARIO}")) {
        assert_eq!(load(&scenario, MATRIX.as_bytes()).as_ref(), Ok(&clean));
    }
    for matrix in [
        MATRIX.to_uppercase(),
        MATRIX.replace(',', "\t"),
        MATRIX.replace(',', ";").replace('.', ","),
        MATRIX.replace('\n', "\n,,\n"),
    ] {
        for matrix in saved(&format!("Round trips, in ms\n{matrix}")) {
            let shown = String::from_utf8_lossy(&matrix);
            assert_eq!(load(SCENARIO.as_bytes(), &matrix).as_ref(), Ok(&clean), "{shown}");
        }
    }
    for (scenario, matrix, cause) in [
        (&b"\r\nMy scenario\r\n"[..], MATRIX.as_bytes(), "test.toml:2: "),
        (b"\n# Z\xfcrich\n", b"", "line 2 is not valid UTF-8"),
        (SCENARIO.as_bytes(), b"from,Z\xfcrich", "line 1 is not valid UTF-8"),
        (SCENARIO.as_bytes(), b",west,east\r\n\r\nwest,1,n/a", "csv:3: `n/a`"),
    ] {
        let told = load(scenario, matrix).unwrap_err();
        assert!(told.contains(cause), "{told}");
    }
}

#[test]
fn clients_calibrations_and_studies_are_the_same_however_they_were_saved() {
    let place = |bytes: &[u8]| {
        let file = write("others", "clients.toml", bytes);
        simulator(&["place", "--replicas", "1", "--clients"], file)
    };
    let clients = include_str!("../examples/clients.toml");
    let clean = place(clients.as_bytes());
    assert_eq!(clean.0, Some(0), "{}", clean.1);
    for bytes in saved(clients) {
        assert_eq!(place(&bytes), clean);
    }
    for bytes in saved(include_str!("../data/two-cores.toml")) {
        let file = write("others", "calibration.toml", bytes);
        assert_eq!(
            Calibration::load(file.to_str().unwrap()),
            Calibration::load("two-cores")
        );
    }
    for bytes in saved("{\n\"columns\": [\"a\"],\n\"rows\": []\n}\n") {
        Earlier::load(&write("others", "study.json", bytes), &["a".to_owned()]).unwrap();
    }
}

#[test]
fn control_characters_in_a_regions_name_are_escaped() {
    write("escapes", "delays.csv", MATRIX.replace("west", "we\x1b[2Jst"));
    for (region, status) in [(r"we\u001b[2Jst", 0), (r"no\u001b[2Jst", 64)] {
        let file = write("escapes", "test.toml", SCENARIO.replace("west", region));
        let (code, shown) = simulator(&["run"], file);
        assert_eq!(code, Some(status), "{shown}");
        assert!(shown.contains(r"\u{1b}[2Jst") && !shown.contains('\x1b'), "{shown}");
    }
}
