//! Tells the program the commit from which it is built, for `--version` and `status`.

use std::env;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-env-changed=PLIMSOLL_COMMIT");
    // A copy of this package within another repository does not have that repository's commit.
    let is_own = git(&["rev-parse", "--show-prefix"]).is_some_and(|prefix| prefix == "cli/");
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|_| is_own) {
        println!("cargo::rerun-if-changed={log}");
    }
    let found = || git(&["rev-parse", "--short=7", "HEAD"]).filter(|_| is_own);
    let commit = env::var("PLIMSOLL_COMMIT").ok().or_else(found).unwrap_or_default();
    println!("cargo::rustc-env=PLIMSOLL_BUILT_FROM={commit}");
}
