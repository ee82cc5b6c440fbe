//! The credentials of a node, or of a command that runs as long as one. They are read again when
//! their files change, or at a signal.

use std::fs;
use std::path::Path;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::net::REVOKED;
use tokio::time::sleep;

use super::reload::{check_not_spent, without_blocking};
use crate::ask::access::credentials;
use crate::command::Failure;
use crate::command::certs::{AUTHORITY, CERTIFICATE, KEY};
use crate::signals::{Hangup, hangup};

/// How often the files are checked. They have only a few kilobytes.
const LOOK_EVERY: Duration = Duration::from_secs(5);

const FILES: [&str; 4] = [CERTIFICATE, KEY, AUTHORITY, REVOKED];

/// Runs `work`, and meanwhile keeps the credentials of `database` as they are in `folder`.
pub(crate) async fn while_tended<T>(
    database: &Plimsoll,
    folder: &Path,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut hangup = hangup()?;
    tokio::select! {
        done = work => done,
        () = tend(database, folder, &mut hangup) => unreachable!("it goes on for ever"),
    }
}

/// Reads the credentials in `folder` again after each change and each signal, for ever. Unusable
/// credentials change nothing.
pub(super) async fn tend(database: &Plimsoll, folder: &Path, hangup: &mut Hangup) {
    let files = FILES.map(|name| folder.join(name));
    let mut seen = without_blocking(folder, &files, contents).await;
    loop {
        let is_told = tokio::select! {
            _ = hangup.recv() => true,
            () = sleep(LOOK_EVERY) => false,
        };
        let found = without_blocking(folder, &files, contents).await;
        if !is_told && found == seen {
            continue;
        }
        seen = found;
        let read = match &seen {
            Ok(_) => {
                let read = |folder: &Path| credentials(folder).map_err(|error| error.to_string());
                without_blocking(folder, &files, read).await
            }
            Err(error) => Err(error.clone()),
        };
        let renewed = read.and_then(|credentials| {
            let taken = database.renew(&credentials).map_err(|error| error.to_string());
            taken.map(|()| credentials)
        });
        let folder = folder.display();
        match renewed {
            Ok(credentials) => {
                let ends = credentials.certificate().validity.last_day();
                tracing::info!(%folder, %ends, "reloaded the credentials");
            }
            Err(error) => {
                tracing::error!(%folder, error, "cannot reload the credentials; still using the previous ones")
            }
        }
    }
}

/// The content of the files; `None` for a missing file. A spent pipe is an error, because as the
/// list of revoked certificates it would admit them all again.
fn contents(folder: &Path) -> Result<Vec<Option<Vec<u8>>>, String> {
    let content = |name| {
        let file = folder.join(name);
        let content = fs::read(&file).ok();
        if let Some(content) = &content {
            check_not_spent(&file, content).map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(content)
    };
    FILES.into_iter().map(content).collect()
}
