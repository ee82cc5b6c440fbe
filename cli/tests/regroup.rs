//! `rebuild --groups`, with the real program.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use plimsoll::groups::Rule;
use plimsoll::prelude::*;
use plimsoll::thunk::Put;
use tokio::process::Command;
use tokio::time::sleep;

use crate::support::{PROGRAM, plimsoll, refused, succeeded};

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let below = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        // It names the process that has held it last.
        false if path.ends_with("lock") => BTreeMap::new(),
        false => BTreeMap::from([(path.clone(), fs::read(path).unwrap())]),
    };
    let entries = fs::read_dir(folder).unwrap();
    entries.flat_map(|entry| below(entry.unwrap().path())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_attempt_leaves_its_source_as_it_was_and_the_next_one_places_the_keys() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (old, new, rules) = (path("old"), path("new"), path("rules.toml"));
    let entries = Vec::from_iter((0..2_000).map(|key| (Key::new(format!("a/{key:04}")), Value::new(vec![7; 200]))));
    let db = Plimsoll::builder().folder(&old).open().await.unwrap();
    db.submit(&Put {
        entries: entries.clone(),
    })
    .await
    .unwrap();
    db.shutdown().await;
    fs::write(&rules, "[[place]]\nprefix = 'a/1'\ngroup = 2\n").unwrap();
    let before = contents(old.as_ref());
    let arguments = |groups| {
        [
            "rebuild",
            &old,
            "--replicas",
            "1",
            "--groups",
            groups,
            "--place",
            &rules,
            "--out",
            &new,
        ]
    };

    for stage in ["rebuilding/kept", "rebuilding/divided", "replica-1"] {
        let mut command = Command::new(PROGRAM);
        let mut attempt = command.args(arguments("4")).stdout(Stdio::null()).spawn().unwrap();
        while !Path::new(&new).join(stage).exists() && attempt.try_wait().unwrap().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        // It may have ended already.
        let _ = attempt.kill().await;
        assert!(contents(old.as_ref()) == before, "{stage}");
        fs::remove_dir_all(&new).unwrap();
    }

    let told = refused(&plimsoll(&arguments("1")), 2);
    assert!(told.contains("group 2, which does not exist"), "{told}");
    let output = plimsoll(&arguments("4"));
    assert_eq!((succeeded(&output), &output.stderr[..]), (format!("{new}\n"), &b""[..]));
    let placed = Plimsoll::builder()
        .in_memory()
        .groups(4)
        .place([Rule::in_group(KeyRange::prefix("a/1".into()), 2)]);
    for builder in [placed.folder(&new), Plimsoll::builder().folder(&old)] {
        let db = builder.open().await.unwrap();
        assert!(db.scan(KeyRange::prefix("a/".into()), usize::MAX).await.unwrap() == entries);
        db.shutdown().await;
    }
}
