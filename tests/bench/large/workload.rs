//! The rows, and the calls that both databases get.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

use crate::embedded::mixed;
use crate::setting::setting;

pub(crate) const BATCH: u64 = 500;
pub(crate) static ROWS: AtomicU64 = AtomicU64::new(0);
pub(crate) static IS_SKEWED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Debug, Serialize, Deserialize, Row)]
#[row(table = "documents", key = id)]
pub(crate) struct Document {
    pub(crate) id: u64,
    #[row(index)]
    pub(crate) owner: u64,
    pub(crate) edits: u64,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Call {
    Get,
    /// Twenty rows by the index, each in another block.
    Index,
    /// A thousand rows in the order of their keys, and against it.
    Scan,
    Back,
    Update,
    /// The same with declared keys.
    Declared,
    /// An update of one of a hundred rows, which needs no disk; and the same while one more thread gets any rows.
    Hot,
    Beside,
}

pub(crate) fn owner(id: u64) -> u64 {
    id / 2000 * 50 + id % 50
}
pub(crate) fn document(id: u64) -> Document {
    static WORDS: std::sync::LazyLock<u64> = std::sync::LazyLock::new(|| setting("TEXT_BYTES", 904) / 8);
    let words = Vec::from_iter(
        (0..*WORDS)
            .map(|word| ((mixed(id << 12 | word) & 0x3f3f_3f3f_3f3f_3f3f) + 0x3030_3030_3030_3030).to_le_bytes()),
    );
    Document {
        id,
        owner: owner(id),
        edits: 0,
        text: String::from_utf8(words.into_flattened()).unwrap(),
    }
}
/// Skewed keys follow Zipf's law, and the popular ones lie anywhere.
pub(crate) fn draw() -> u64 {
    static DRAWN: AtomicU64 = AtomicU64::new(0);
    static SEED: std::sync::LazyLock<u64> = std::sync::LazyLock::new(|| u64::from(std::process::id()) << 32);
    let (number, rows) = (mixed(*SEED + DRAWN.fetch_add(1, Relaxed)), ROWS.load(Relaxed) - 1000);
    if IS_SKEWED.load(Relaxed) {
        mixed((rows as f64).powf(number as f64 / u64::MAX as f64) as u64) % rows
    } else {
        number % rows
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Step {
    Load,
    Purge,
    Calls(Call, usize, Duration),
}
