//! What file managers and file systems leave in a directory changes nothing.

use std::fs;
use std::path::Path;

use super::{count, fill};

fn browse(folder: &Path) {
    fs::create_dir_all(folder.join("lost+found")).unwrap();
    for name in [".DS_Store", "._identity", "Thumbs.db", "desktop.ini", ".gitkeep"] {
        fs::write(folder.join(name), "view").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browsed_directory_is_empty_and_a_browsed_database_opens() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("db");
    browse(&folder);
    let database = crate::shape::builder().folder(&folder).open().await.unwrap();
    fill(&database, "row/", 50, 20).await;
    database.shutdown().await;
    browse(&folder.join("replica-1"));
    fs::write(folder.join("replica-1.zip"), "a copy").unwrap();
    let database = crate::shape::builder().folder(&folder).open().await.unwrap();
    assert_eq!(count(&database, "row/").await, 50);
    database.shutdown().await;
}

#[test]
fn a_directory_with_anything_else_is_not_empty() {
    for (name, is_directory) in [("notes.txt", false), (".ssh", true)] {
        let root = tempfile::tempdir().unwrap();
        browse(root.path());
        let path = root.path().join(name);
        if is_directory {
            fs::create_dir(path)
        } else {
            fs::write(path, "")
        }
        .unwrap();
        assert!(
            !plimsoll_store::disk::stray::is_empty_directory(root.path()).unwrap(),
            "{name}"
        );
    }
}
