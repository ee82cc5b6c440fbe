//! Each kind of file, with each kind of harm, under startup and under each tool.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll_engine::replica::Repair;
use plimsoll_store::disk::FolderDisk;

use super::{count, fill};
use crate::loopback::PATIENCE;

const ROWS: usize = 200;

type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Missing,
    Emptied,
    Truncated,
    Flipped,
}

impl Harm {
    fn apply(self, files: &mut Files, name: &Path) {
        let bytes = files.get_mut(name).unwrap();
        // A log ends in zeros that are not in use.
        let middle = bytes[..bytes.len().min(1 << 20)]
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap_or(0)
            / 2;
        match self {
            Self::Missing => drop(files.remove(name)),
            Self::Emptied => bytes.clear(),
            Self::Truncated => bytes.truncate(middle),
            Self::Flipped => bytes.iter_mut().skip(middle).take(1).for_each(|byte| *byte ^= 4),
        }
    }
}

fn read(folder: &Path) -> Files {
    let mut files = Files::new();
    for entry in fs::read_dir(folder)
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.file_name() != "lock")
    {
        let (name, path) = (PathBuf::from(entry.file_name()), entry.path());
        match path.is_dir() {
            true => files.extend(read(&path).into_iter().map(|(inner, bytes)| (name.join(inner), bytes))),
            false => drop(files.insert(name, fs::read(path).unwrap())),
        }
    }
    files
}

fn write(folder: &Path, files: &Files) {
    for (name, bytes) in files {
        let path = folder.join(name);
        FolderDisk::open(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

async fn open(folder: &Path, groups: u32) -> Result<Plimsoll, OpenError> {
    Plimsoll::builder()
        .groups(groups)
        .folder(folder)
        .deadline(PATIENCE)
        .open()
        .await
}

async fn harm_each_file(groups: u32, harms: &[Harm]) {
    let original = tempfile::tempdir().unwrap();
    let database = open(original.path(), groups).await.unwrap();
    fill(&database, "row/", ROWS, 1_000).await;
    database.shutdown().await;
    let (whole, mut kinds) = (read(original.path()), BTreeSet::new());
    let mut names = Vec::from_iter(whole.keys());
    names.sort_by_key(|name| usize::MAX - whole[*name].len());
    names.retain(|name| kinds.insert(name.to_string_lossy().replace(char::is_numeric, "")));
    assert!(names.len() >= 6, "{names:?}");
    for (name, harm) in names
        .iter()
        .flat_map(|name| harms.iter().map(move |harm| (name, *harm)))
    {
        let mut harmed = whole.clone();
        harm.apply(&mut harmed, name);
        for tool in ["start", "repair", "compact", "rebuild"] {
            let (scratch, case) = (tempfile::tempdir().unwrap(), format!("{tool}: {name:?} {harm:?}"));
            println!("{case}");
            let [old, replica, new] = ["old", "old/replica-1", "new"].map(|name| scratch.path().join(name));
            write(&old, &harmed);
            let (is_accepted, result) = match tool {
                "repair" => (
                    Plimsoll::repair(replica).is_ok_and(|done| !matches!(done.repair, Repair::Replace(_))),
                    &old,
                ),
                "compact" => (Plimsoll::compact(replica).is_ok(), &old),
                "rebuild" => (Plimsoll::rebuild([&old]).into_embedded(&new, 1).is_ok(), &new),
                // A start does not read the blocks of sorted runs.
                _ if harm == Harm::Flipped && name.extension().is_some_and(|kind| kind == "run") => continue,
                _ => (true, &old),
            };
            if is_accepted {
                match open(result, groups).await {
                    Ok(database) => {
                        fill(&database, "new/", 1, 1).await;
                        assert_eq!(count(&database, "row/").await, ROWS, "{case}");
                        database.shutdown().await;
                        continue;
                    }
                    Err(error) => assert_eq!(tool, "start", "{case}: {error}"),
                }
            }
            assert!(read(&old) == harmed, "{case}: a refusal has changed files");
        }
    }
}

const ALL: [Harm; 4] = [Harm::Missing, Harm::Emptied, Harm::Truncated, Harm::Flipped];

#[tokio::test(flavor = "multi_thread")]
async fn what_a_tool_accepts_serves_all_rows_and_a_refusal_changes_no_byte() {
    harm_each_file(1, &ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_holds_with_groups() {
    harm_each_file(2, &[Harm::Missing, Harm::Flipped]).await;
}
