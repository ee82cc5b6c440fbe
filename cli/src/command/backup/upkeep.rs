//! `backup list`, `backup verify` and `backup prune`.

use clap::{Args, Subcommand};
use plimsoll_backup::{Archive, Keep, Listing};
use serde_json::{Value, json};

use super::{failure, shown, shown_span};
use crate::command::{Answer, Failure};

#[derive(Subcommand)]
pub(super) enum Upkeep {
    /// Show which points in time can be restored. Fails if objects are missing.
    List(Place),
    /// Read every object of the backups. Fails if any is missing or damaged.
    Verify(Place),
    /// Delete old backups, after verifying those that are kept.
    Prune {
        #[command(flatten)]
        place: Place,
        /// The number of backups to keep, or how far back restores must reach, such as 30days. The
        /// newest backup is always kept.
        #[arg(long, value_name = "N|TIME", value_parser = keep)]
        keep: Keep,
        /// Only count the objects that would be deleted.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Args)]
pub(super) struct Place {
    /// The directory or object store that holds the backups.
    #[arg(value_name = "ARCHIVE")]
    place: String,
}

fn keep(text: &str) -> Result<Keep, &'static str> {
    let mut units = text.split(|letter: char| !letter.is_alphabetic());
    if units.any(|unit| unit.eq_ignore_ascii_case("m")) {
        return Err("`m` could mean minutes or months; write one of those words, as in 6months");
    }
    match (text.parse(), humantime::parse_duration(text)) {
        (Ok(count @ 1..), _) => Ok(Keep::Last(count)),
        (Err(_), Ok(time)) => Ok(Keep::For(time)),
        _ => Err("expected a number of backups from 1 on, or a time such as 30days"),
    }
}

impl Upkeep {
    pub(super) async fn run(&self) -> Result<Answer, Failure> {
        let (Self::List(place) | Self::Verify(place) | Self::Prune { place, .. }) = self;
        let archive = Archive::open(&place.place).map_err(failure)?;
        let done = match self {
            Self::List(_) => archive.list().await.map(told),
            Self::Verify(_) => archive.verify().await.map(told),
            Self::Prune {
                keep, dry_run: true, ..
            } => archive.prunable(*keep).await.map(|count| {
                let text = format!("{count} objects would be deleted\n");
                Answer::new(text, json!({ "deleted": 0, "prunable": count }))
            }),
            Self::Prune { keep, .. } => {
                let pruned = archive.prune(*keep).await;
                pruned.map(|count| Answer::new(format!("{count} objects deleted\n"), json!({ "deleted": count })))
            }
        };
        done.map_err(failure)
    }
}

fn told(listing: Listing) -> Answer {
    let (mut text, mut backups, gaps) = (String::new(), Vec::new(), listing.gaps());
    for backup in &listing.backups {
        if let Some((after, before)) = gaps.iter().find(|(_, before)| *before == backup.from) {
            text += &format!("gap          between {} and {}\n", shown(*after), shown(*before));
        }
        let kind = if backup.is_incremental { "incremental" } else { "full" };
        text += &format!("{kind:11}  {}\n", shown_span(backup.from, backup.upto));
        backups.push(json!({ "kind": kind, "from": backup.from.to_string(), "to": backup.upto.to_string() }));
    }
    let gaps: Value = gaps
        .iter()
        .map(|(after, before)| json!({ "after": after.to_string(), "before": before.to_string() }))
        .collect();
    let answer = Answer::new(
        text,
        json!({ "backups": backups, "gaps": gaps, "faults": listing.faults }),
    );
    match listing.faults.is_empty() {
        true => answer,
        false => answer.failed(listing.faults.join("\nerror: ")),
    }
}
