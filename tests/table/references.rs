//! References: no writer leaves a row without its parent.

use std::path::Path;

use plimsoll::prelude::*;
use plimsoll::schedule::FAILURES;
use plimsoll::table::{BrokenReference, Definition};
use plimsoll_core::thunk::administer::Administer;
use serde::{Deserialize, Serialize};

use super::{all, also_with_groups, builder, until};

#[derive(Serialize, Deserialize, Row)]
#[row(table = "films", key = id)]
struct Film {
    id: u32,
    #[row(references = Film)]
    remakes: Option<u32>,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "reels", key = id)]
struct Reel {
    id: u64,
    #[row(unique, sparse, references = Film)]
    film: Option<u32>,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "reels", key = id)]
struct LooseReel {
    id: u64,
    film: Option<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Edit {
    Films(u32, u32),
    Remake(u32, u32),
    Reel(u64, Option<u32>),
    LooseReel(u64, u32),
    DeleteFilm(u32),
    DeleteFilmsFrom(u32),
}

#[thunk]
fn edit_films(tx: &mut Evaluation<'_>, edit: Edit) -> Result<(), Abort> {
    match edit {
        Edit::Films(from, to) => (from..to).try_for_each(|id| Film { id, remakes: None }.save(tx)),
        Edit::Remake(id, of) => Film { id, remakes: Some(of) }.save(tx),
        Edit::Reel(id, film) => Reel { id, film }.save(tx),
        Edit::LooseReel(id, film) => LooseReel { id, film: Some(film) }.save(tx),
        Edit::DeleteFilm(id) => Film::TABLE.delete(tx, id),
        Edit::DeleteFilmsFrom(id) => Film::TABLE.delete_later(tx, Film::TABLE.range(id..)),
    }
}

async fn open(folder: &Path, reels: impl Into<Definition>) -> Plimsoll {
    let builder = builder().folder(folder).evaluate_once().thunk::<EditFilms>();
    builder.table(reels).table(Film::TABLE).open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_thunk_or_tool_leaves_an_orphan() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(folder.path(), Reel::TABLE).await;
    let edit = async |edit| database.submit(&edit_films(edit)).await.map(drop);
    let refusal = |error: SubmitError| {
        let reason = error.reason::<BrokenReference>().unwrap_or_else(|| panic!("{error}"));
        assert_eq!(reason.parent, "films");
        (reason.child, Film::TABLE.decode_key(&reason.key).unwrap())
    };
    let missing = edit(Edit::Reel(1, Some(7))).await.unwrap_err();
    assert!(missing.to_string().contains("reels[1] refers to films[7]"), "{missing}");
    assert_eq!(refusal(missing), ("reels".to_owned(), 7));
    edit(Edit::Reel(1, None)).await.unwrap();
    edit(Edit::Films(0, 10)).await.unwrap();
    edit(Edit::Reel(1, Some(7))).await.unwrap();
    edit(Edit::Remake(11, 11)).await.unwrap();
    edit(Edit::Remake(12, 11)).await.unwrap();

    assert_eq!(refusal(edit(Edit::DeleteFilm(7)).await.unwrap_err()).1, 7);
    assert_eq!(refusal(edit(Edit::DeleteFilm(11)).await.unwrap_err()).0, "films");
    assert_eq!(refusal(edit(Edit::DeleteFilmsFrom(5)).await.unwrap_err()).1, 7);
    let as_the_command_line = Administer::DeleteRows(vec![Film::TABLE.key(7)]);
    assert_eq!(refusal(database.submit(&as_the_command_line).await.unwrap_err()).1, 7);
    assert!(database.submit(&Film::TABLE.deleting(7)).await.is_err());
    assert!(database.clear_table("films").await.is_err());
    assert!(database.drop_table("films").await.is_err());
    assert_eq!(all(&database, Film::TABLE).await.len(), 12);
    edit(Edit::DeleteFilm(12)).await.unwrap();
    edit(Edit::DeleteFilm(11)).await.unwrap();
    assert_eq!(database.check_indexes("reels").await.unwrap().faults, 0);

    // The job stops before a parent, and says why.
    edit(Edit::Films(100, 400)).await.unwrap();
    edit(Edit::Reel(2, Some(399))).await.unwrap();
    edit(Edit::DeleteFilmsFrom(100)).await.unwrap();
    until("the job fails", async || !all(&database, FAILURES).await.is_empty()).await;
    let (job, failure) = all(&database, FAILURES).await.remove(0);
    assert!(
        failure.will_retry && failure.error.contains("reels[2] refers"),
        "{failure:?}"
    );
    database.submit(&Administer::Cancel(vec![job])).await.unwrap();

    let lost = Administer::Load(vec![(Film::TABLE.key(399), None)]);
    database.submit(&lost).await.unwrap();
    assert_eq!(database.check_indexes("reels").await.unwrap().faults, 1);
    database.clear_table("reels").await.unwrap();
    database.clear_table("films").await.unwrap();
    assert!(all(&database, Film::TABLE).await.is_empty());
    database.drop_table("reels").await.unwrap();
    database.drop_table("films").await.unwrap();
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_reference_fails_over_an_orphan_until_that_is_corrected() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(folder.path(), LooseReel::TABLE).await;
    for edit in [Edit::Films(0, 3), Edit::LooseReel(1, 1), Edit::LooseReel(2, 9)] {
        database.submit(&edit_films(edit)).await.unwrap();
    }
    database.shutdown().await;

    let database = open(folder.path(), Reel::TABLE).await;
    let failure = database.table_ready("reels").await.unwrap_err().to_string();
    assert!(failure.contains("reels[2] refers to films[9]"), "{failure}");
    database.submit(&edit_films(Edit::Films(9, 10))).await.unwrap();
    until("it is built", async || database.table_ready("reels").await.is_ok()).await;
    assert!(database.submit(&edit_films(Edit::DeleteFilm(9))).await.is_err());
    database.shutdown().await;

    let database = open(folder.path(), LooseReel::TABLE).await;
    database.submit(&edit_films(Edit::DeleteFilm(9))).await.unwrap();
    database.shutdown().await;
}

also_with_groups!(
    no_thunk_or_tool_leaves_an_orphan,
    a_new_reference_fails_over_an_orphan_until_that_is_corrected,
);
