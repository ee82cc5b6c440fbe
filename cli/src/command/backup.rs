//! `backup` and `restore`.

mod metrics;
mod upkeep;

use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use chrono::DateTime;
use clap::Args;
use humantime::format_rfc3339_millis;
use plimsoll::Plimsoll;
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_backup::{Archive, Backup, BackupError, Restored};
use serde_json::json;

use super::{Answer, FAILED, Failure, say};
use crate::ask::access::{Access, socket};
use crate::ask::source::Source;
use crate::ask::{Ask, on_runtime};
use crate::serve::log::{self, LogFilter, LogForm};
use crate::serve::tended::while_tended;
use crate::signals::End;

const BACKUP: &str = "\
The database stays available during a backup. The first backup in a location is full. Most later
ones are incremental and need the earlier ones. With --follow, the database can be restored to any
point in time until the command exits; if it is killed, at most the last 10 s are lost. Restarted
within a few seconds, it continues without a gap. It outlasts 15 minutes of store errors, and
reloads its credentials when they change.

Object stores are s3://BUCKET/PREFIX, gs://BUCKET/PREFIX and az://CONTAINER/PREFIX. They are
configured by their usual environment variables, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,
AWS_REGION and AWS_ENDPOINT.

Exit status:
  0  the backup is complete
  1  it failed, and the message says why; earlier backups in the location are intact
  2  invalid arguments; nothing was sent";

const RESTORE: &str = "\
The cluster must be new and empty, as `plimsoll init` creates it. If the command is interrupted, run
it again, for any time: the cluster serves no data until a restore has finished. The new cluster
refuses transaction ids from before the restore as expired.

Exit status:
  0  the database was restored to that point in time
  1  it was not, and the message says why
  2  invalid arguments; nothing was sent";

/// Back up a running database to a directory or an object store.
#[derive(Args)]
#[command(after_help = BACKUP, subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    upkeep: Option<upkeep::Upkeep>,
    /// A directory, created if missing, or an object store such as s3://bucket/shop; see below.
    #[arg(value_name = "ARCHIVE", required = true)]
    place: Option<String>,
    /// Keep backing up changes until SIGINT or SIGTERM, for point-in-time recovery.
    #[arg(long, conflicts_with = "stopped")]
    follow: bool,
    /// With --follow, serve Prometheus metrics at http://ADDRESS:PORT/metrics.
    #[arg(long, value_name = "ADDRESS:PORT", requires = "follow", value_parser = socket)]
    metrics: Option<SocketAddr>,
    #[command(flatten)]
    source: Source,
}

/// Restore a backup into a new cluster.
#[derive(Args)]
#[command(after_help = RESTORE)]
pub(crate) struct RestoreArguments {
    /// The directory or object store that holds the backup.
    #[arg(value_name = "ARCHIVE")]
    place: String,
    /// The point in time to restore: a time such as 2026-12-24T18:00:00+01:00, or a snapshot bound
    /// printed by `backup` or a read. Default: the latest available.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<Hlc>,
    #[command(flatten)]
    access: Access,
}

pub(super) fn moment(text: &str) -> Result<Hlc, String> {
    text.parse().or_else(|_| {
        let time = DateTime::parse_from_rfc3339(text)
            .ok()
            .and_then(|time| u64::try_from(time.timestamp_millis()).ok());
        let expected = "expected a time such as 2026-12-24T18:00:00Z or 2026-12-24T19:00:00+01:00, or a snapshot bound \
                        such as 58912345678.3";
        Ok(Hlc::from_unix_millis(time.ok_or(expected)?))
    })
}

pub(super) fn shown(moment: Hlc) -> String {
    format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(moment.unix_millis())).to_string()
}

/// Two moments as times that both lie between them, so that either can be given to `restore`.
fn shown_span(from: Hlc, upto: Hlc) -> String {
    let whole = Hlc::from_unix_millis(from.unix_millis());
    let first = if whole < from {
        Hlc::from_unix_millis(from.unix_millis() + 1)
    } else {
        from
    };
    format!("from {} ({from}) to {} ({upto})", shown(first), shown(upto))
}

fn failure(error: BackupError) -> Failure {
    match error {
        BackupError::Place { .. } => Failure::Usage(error.to_string()),
        BackupError::NotCovered {
            place,
            at: Some(at),
            covered,
        } if !covered.is_empty() => {
            let all: Vec<String> = covered.iter().map(|(from, upto)| shown_span(*from, *upto)).collect();
            let all = all.join(", and ");
            Failure::Failed(format!(
                "{place} has no backup of {} ({at}); its backups cover {all}",
                shown(at)
            ))
        }
        _ => Failure::Failed(error.to_string()),
    }
}

impl BackupArguments {
    pub(crate) fn run(&self, thunks: &Registry) -> Result<Answer, Failure> {
        if let Some(upkeep) = &self.upkeep {
            // `prune` logs how much it is about to delete.
            let filter = "warn,plimsoll_backup::upkeep=info".parse().expect("it is a filter");
            log::begin(&filter, LogForm::Human)?;
            return on_runtime(upkeep.run());
        }
        // Gaps, damaged objects and ignored settings are logged.
        log::begin(&LogFilter::warnings(), LogForm::Human)?;
        let archive = Archive::open(self.place.as_deref().unwrap_or_default()).map_err(failure)?;
        self.source.with(thunks, async |database| {
            let backing_up = self.back_up(database, &archive);
            match self.source.cluster.as_ref().filter(|_| self.follow) {
                Some(credentials) => while_tended(database, credentials, backing_up).await,
                None => backing_up.await,
            }
        })
    }

    async fn back_up(&self, database: &Plimsoll, archive: &Archive) -> Result<Answer, Failure> {
        if let Some(address) = self.metrics {
            metrics::serve(address, archive.clone()).await?;
        }
        let taken = match self.follow {
            true => archive.backup_until(database, signalled()?).await,
            false => archive.backup(database).await,
        };
        let Backup { entries, from, upto } = taken.map_err(failure)?;
        let text = format!(
            "{entries} entries read; can be restored to any point {}\n",
            shown_span(from, upto)
        );
        let json = json!({ "entries": entries, "from": from.to_string(), "to": upto.to_string() });
        Ok(Answer::new(text, json))
    }
}

/// Ends when SIGINT or SIGTERM comes. The second signal ends the program.
fn signalled() -> Result<impl Future<Output = ()>, Failure> {
    let mut signals = End::new()?;
    Ok(async move {
        signals.next().await;
        tokio::spawn(async move {
            signals.next().await;
            say("interrupted before the backup was complete");
            crate::stderr::drain();
            std::process::exit(FAILED.into());
        });
    })
}

impl Ask for RestoreArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        log::begin(&LogFilter::warnings(), LogForm::Human)?;
        let archive = Archive::open(&self.place).map_err(failure)?;
        let Restored { at, rows } = archive.restore(database, self.at).await.map_err(failure)?;
        let text = format!("restored as it was at {} ({at}): {rows} rows written\n", shown(at));
        Ok(Answer::new(text, json!({ "at": at.to_string(), "rows": rows })))
    }
}
