//! The credentials of a running node. They are read again when their files change, or at a signal.

use std::fs;
use std::path::Path;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::net::REVOKED;
use tokio::time::sleep;

use crate::ask::access::credentials;
use crate::command::certs::{AUTHORITY, CERTIFICATE, KEY};
use crate::signals::Hangup;

/// How often the files are checked. They have only a few kilobytes.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Reads the credentials in `folder` again after each change and each signal, for ever. Unusable
/// credentials change nothing.
pub(super) async fn tend(database: &Plimsoll, folder: &Path, hangup: &mut Hangup) {
    let mut seen = contents(folder);
    loop {
        let is_told = tokio::select! {
            _ = hangup.recv() => true,
            () = sleep(LOOK_EVERY) => false,
        };
        let found = contents(folder);
        if !is_told && found == seen {
            continue;
        }
        seen = found;
        let read = credentials(folder).map_err(|error| error.to_string());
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

/// The content of the files; `None` for a missing file.
fn contents(folder: &Path) -> [Option<Vec<u8>>; 4] {
    [CERTIFICATE, KEY, AUTHORITY, REVOKED].map(|name| fs::read(folder.join(name)).ok())
}
