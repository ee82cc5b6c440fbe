//! The command line. The gate and the long tier run the program itself against real nodes.

use std::process::Command;

#[test]
fn an_unknown_class_of_faults_is_named_and_nothing_runs() {
    let output = Command::new(env!("CARGO_BIN_EXE_plimsoll-nemesis"))
        .args(["run", "--seed", "1", "--only", "flood"])
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && told.contains("flood"), "{told}");
}
