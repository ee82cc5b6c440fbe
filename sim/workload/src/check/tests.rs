//! Planted faults and good histories for every checker: each fault must be caught, by its name.

mod generate;
mod oracle;
mod planted_cycles;
mod planted_reads;
mod planted_state;
mod random;
mod script;
mod size;

/// If the checkers shared code with the system, they could share its mistakes.
#[test]
fn judges_know_only_plain_words_of_the_system() {
    let mut folders = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/check")];
    let mut read = 0;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("the source is beside the test") {
            let path = entry.expect("a readable folder").path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let text = std::fs::read_to_string(&path).expect("a text");
            for import in text
                .lines()
                .filter(|line| line.trim_start().starts_with("use plimsoll::"))
            {
                let is_plain = ["id::", "time::"]
                    .iter()
                    .any(|word| import.contains(&format!("use plimsoll::{word}")));
                assert!(is_plain, "{}: {import}", path.display());
            }
            read += 1;
        }
    }
    assert!(read > 10, "only {read} files were looked at");
}
