//! `plimsoll repair`, on folders that are really damaged.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::{Cluster, plimsoll, refused, succeeded};
use rustix::process::Signal;

/// Turns a bit around here and there in each file whose name begins so, but not in its first KiB,
/// which says what it is.
fn damage(folder: &Path, name: &str) {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<PathBuf> = files
        .filter(|path| path.file_name().unwrap().to_string_lossy().starts_with(name))
        .collect();
    for file in &files {
        let mut bytes = fs::read(file).unwrap();
        bytes.iter_mut().skip(1024).step_by(61).for_each(|byte| *byte ^= 4);
        fs::write(file, bytes).unwrap();
    }
    assert!(!files.is_empty(), "{name} is in {}", folder.display());
}

async fn stop(cluster: &mut Cluster) {
    cluster.signal(1, Signal::TERM);
    assert!(cluster.ended(1).await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_folder_is_repaired_or_the_command_is_told_that_replaces_its_node() {
    let mut cluster = Cluster::new(1);
    cluster.start(1, &[1]).await;
    cluster.asked(&[1], &["put", "fruit", "apple"]).await;
    stop(&mut cluster).await;
    let folder = cluster.folder().join("data-1");
    let path = folder.to_str().unwrap();
    let sound = succeeded(&plimsoll(&["repair", path]));
    assert!(sound.contains("nothing is damaged"), "{sound}");
    let trusting = plimsoll(&["repair", "--trust-code", path]);
    assert_eq!(succeeded(&trusting), sound);
    assert!(String::from_utf8_lossy(&trusting.stderr).contains("acknowledged results change"));
    let compacted = succeeded(&plimsoll(&["compact", path, "--json"]));
    let compacted: serde_json::Value = serde_json::from_str(&compacted).unwrap();
    assert!(
        compacted["bytes"].as_u64().unwrap() <= compacted["bytes_before"].as_u64().unwrap(),
        "{compacted}"
    );

    damage(&folder, "versions");
    let config = cluster.folder().join("node-1.toml");
    let told = refused(&plimsoll(&["serve", "--config", config.to_str().unwrap()]), 1);
    let command = format!("plimsoll repair {path}");
    assert!(
        told.contains("versions") && told.contains("is damaged") && told.contains(&command),
        "{told}"
    );
    let repaired = succeeded(&plimsoll(&["repair", path]));
    assert!(
        repaired.contains("versions") && repaired.contains("start the node"),
        "{repaired}"
    );
    cluster.start(1, &[1]).await;
    assert_eq!(cluster.asked(&[1], &["get", "fruit"]).await.trim(), "apple");
    stop(&mut cluster).await;

    damage(&folder, "log-");
    let output = plimsoll(&["--json", "repair", path]);
    refused(&output, 1);
    let shown: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&shown["outcome"], &shown["node"]), (&"replace".into(), &1.into()));
    let output = plimsoll(&["repair", path]);
    refused(&output, 1);
    let told = String::from_utf8(output.stdout).unwrap();
    assert!(
        told.contains("log-") && told.contains("plimsoll member replace 1 NEW"),
        "{told}"
    );
}

#[test]
fn a_folder_without_a_replica_is_refused_and_not_made() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("nowhere");
    let told = refused(&plimsoll(&["repair", missing.to_str().unwrap()]), 1);
    assert!(told.contains("holds no replica"), "{told}");
    assert!(!missing.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_directory_is_read_whole_and_a_damaged_log_only_with_accept_loss() {
    const VALUE: &str = "a-damaged-record";
    // The value must not be flushed yet, which a stalled machine may spoil.
    for _ in 0..8 {
        let mut cluster = Cluster::new(1);
        cluster.start(1, &[1]).await;
        for (key, value) in [("a", "before"), ("b", VALUE), ("c", "after")] {
            cluster.asked(&[1], &["put", key, value]).await;
        }
        cluster.kill(1).await;
        let folder = cluster.folder().join("data-1");
        let export = ["export", "--folder", folder.to_str().unwrap()];
        assert_eq!(succeeded(&plimsoll(&export)).lines().count(), 3);

        for entry in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            if !entry.file_name().to_string_lossy().starts_with("log-") {
                continue;
            }
            let mut bytes = fs::read(entry.path()).unwrap();
            if let Some(at) = bytes.windows(VALUE.len()).position(|window| window == VALUE.as_bytes()) {
                bytes[at] ^= 4;
                fs::write(entry.path(), bytes).unwrap();
            }
        }
        let unaccepted = plimsoll(&export);
        let accepted = plimsoll(&[&export[..], &["--accept-loss"]].concat());
        let rows = succeeded(&accepted);
        if rows.contains(VALUE) {
            continue;
        }
        let told = refused(&unaccepted, 1);
        assert!(told.contains("--accept-loss"), "{told}");
        assert!(!rows.contains("damaged-record"));
        assert!(refused(&accepted, 0).contains("left out"));
        return;
    }
    panic!("the damaged value was always exported");
}
