//! The program whose embedded database the preview has left behind, for `tests/first.rs`. It was
//! killed under load, and has noted each answer in `acknowledged.txt`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::runtime::{Builder, ReadError};
use plimsoll::table::Number;
use plimsoll::{Stage, decode_value};
use serde::{Deserialize, Serialize};

const AUTHORS: Table<u64, Author> = Table::new("authors");
const POSTS: Table<(u64, u64), Post> = Table::new("posts");
const TOTAL: Table<(), Number> = Table::new("total");
const CLIENTS: u64 = 4;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Author {
    posts: u64,
    tags: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Post {
    stamp: String,
    score: Option<f64>,
}

/// A typed value outside of tables.
fn latest(author: u64) -> Key {
    Key::from(format!("latest/{author}").as_str())
}

#[derive(Serialize, Deserialize)]
pub struct Publish {
    author: u64,
    turn: u64,
    tag: String,
}

impl Thunk for Publish {
    const NAME: &'static str = "first.publish";
    const VERSION: u32 = 1;
    type Output = (u64, String);

    fn footprint(&self) -> Footprint {
        let rows = Footprint::new()
            .write(AUTHORS.key(self.author))
            .write(TOTAL.key(()))
            .write(latest(self.author));
        rows.write(POSTS.key((self.author, self.turn)))
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(u64, String), Abort> {
        let mut author = AUTHORS.get(tx, self.author)?.unwrap_or_default();
        author.posts += 1;
        author.tags = vec![self.tag.clone()];
        let stamp = format!("{}/{}", tx.now().hlc.unix_millis(), self.tag);
        let post = Post {
            stamp: stamp.clone(),
            score: Some(self.turn as f64 / 3.0),
        };
        POSTS.put(tx, (self.author, self.turn), &post)?;
        AUTHORS.put(tx, self.author, &author)?;
        TOTAL.add(tx, (), 1)?;
        tx.put_as(&latest(self.author), &(author.posts, stamp.clone()))?;
        Ok((self.turn, stamp))
    }
}

pub fn builder(data: &Path) -> Builder {
    Plimsoll::builder()
        .replicas(3)
        .folder(data)
        .thunk::<Publish>()
        .table(AUTHORS)
        .table(POSTS)
        .table(TOTAL)
        .deadline(Duration::from_secs(60))
}

/// Every third post is staged, and depends on the row of another author.
pub async fn publish(db: &Plimsoll, author: u64, turn: u64) -> (u64, String) {
    if turn % 3 > 0 {
        return db
            .submit(&Publish {
                author,
                turn,
                tag: "alone".to_owned(),
            })
            .await
            .unwrap()
            .output;
    }
    let stages = move |stage: Stage| async move {
        let other = stage.row(AUTHORS, (author + 1) % CLIENTS).await?.unwrap_or_default();
        Ok(Publish {
            author,
            turn,
            tag: format!("after-{}", other.posts),
        })
    };
    db.staged(stages).await.unwrap().committed.output
}

/// Checks that the rows agree with each other and with every answer. Returns the number of posts.
pub async fn check(db: &Plimsoll, directory: &Path) -> Result<usize, ReadError> {
    let posts = db
        .rows(ReadMode::Strict, POSTS, Scan::forward(POSTS.all(), 100_000))
        .await?;
    for line in fs::read_to_string(directory.join("acknowledged.txt")).unwrap().lines() {
        let is_it = |((author, number), post): &((u64, u64), Post)| line == format!("{author} {number} {}", post.stamp);
        assert!(posts.iter().any(is_it), "this post is lost: {line}");
    }
    for author in 0..CLIENTS {
        let own: Vec<_> = posts.iter().filter(|(key, _)| key.0 == author).collect();
        assert!(own.iter().all(|(key, post)| post.score == Some(key.1 as f64 / 3.0)));
        let row = db.row(ReadMode::Strict, AUTHORS, author).await?.unwrap();
        assert_eq!(row.posts, own.len() as u64);
        let noted: (u64, String) = decode_value(&db.get(latest(author)).await?.unwrap()).unwrap();
        assert_eq!(noted, (row.posts, own.last().unwrap().1.stamp.clone()));
    }
    assert_eq!(
        db.row(ReadMode::Strict, TOTAL, ()).await?.map(|total| total.0),
        Some(posts.len() as i64)
    );
    Ok(posts.len())
}
