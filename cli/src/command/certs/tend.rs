//! Existing certificates: shows, renews and revokes them, and updates whom they trust.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use plimsoll::internal::text;
use plimsoll::net::{Authority, Certificate, REVOKED, Serial};
use plimsoll::role::Scope;
use serde_json::json;

use super::files::{Kept, Trusted, replace, revoked, unreadable};
use super::{AUTHORITY, CERTIFICATE, Hosts};
use crate::ask::shown::Form;
use crate::command::{Answer, Failure};

/// Reads the certificate in a folder of credentials.
fn certificate(folder: &Path) -> Result<Certificate, Failure> {
    let path = folder.join(CERTIFICATE);
    let text = text::read(&path).map_err(|error| unreadable(&path, &error))?;
    Certificate::from_pem(&text).map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))
}

/// The limits of a scope, in words that follow the name of a client; empty if it has no limits.
fn limits(scope: &Scope) -> String {
    let keys = scope.keys.iter().map(|key| format!("keys {key}"));
    let thunks = scope.thunks.iter().map(|name| format!("thunks {name:?}"));
    let all: Vec<String> = keys.chain(thunks).collect();
    match all.is_empty() {
        true => String::new(),
        false => format!(" (only {})", all.join(", ")),
    }
}

/// Reports for each folder whose credentials it holds, and until when they are valid.
pub(super) fn show(folders: &[PathBuf]) -> Result<Answer, Failure> {
    let (mut text, mut shown) = (String::new(), Vec::new());
    for folder in folders {
        let found = certificate(folder)?;
        let (serial, ends) = (found.serial.to_string(), found.validity.last_day());
        let (role, name) = match &found.caller {
            Some(caller) => (caller.role().word(), caller.name()),
            None => ("authority", "of all".to_owned()),
        };
        let days_left = found.validity.days_left();
        let state = match (revoked(folder)?.1.contains(&found.serial), found.validity.has_ended()) {
            (true, _) => "revoked",
            (false, true) => "expired",
            (false, false) => "holds",
        };
        let scope = found.caller.as_ref().and_then(|caller| caller.client());
        let scope = scope.map(|client| client.scope.clone()).unwrap_or_default();
        let keys = scope.keys.iter().map(|key| Form::default().json(key.as_bytes()));
        let keys: Vec<serde_json::Value> = keys.collect();
        let limits = limits(&scope);
        let hosts = match found.hosts.is_empty() {
            true => String::new(),
            false => format!(" at {}", found.hosts.join(" ")),
        };
        text += &format!(
            "{}: {role} {name}{hosts}{limits}, {state}, expires on {ends} ({days_left} days), serial {serial}, cluster {}\n",
            folder.display(),
            found.cluster
        );
        shown.push(json!({
            "folder": folder.display().to_string(),
            "role": role,
            "name": name,
            "hosts": found.hosts,
            "keys": keys,
            "thunks": scope.thunks,
            "state": state,
            "ends": ends,
            "days_left": days_left,
            "serial": serial,
            "cluster": found.cluster.to_string(),
        }));
    }
    Ok(Answer::new(text, json!({ "certificates": shown })))
}

/// Gives each folder a new certificate for its key. Also gives it the authorities and the revoked
/// certificates from the authority's folder.
pub(super) fn renew(folders: &[PathBuf], authority: &Path, hosts: &Hosts, ends: SystemTime) -> Result<Answer, Failure> {
    let Kept { authority, trusted } = Kept::read(authority)?;
    let authority = hosts.of(authority)?;
    // All certificates are signed before the first file is changed.
    let mut renewed = Vec::new();
    let mut lists = Vec::new();
    for folder in folders {
        let path = folder.join(CERTIFICATE);
        let old = text::read(&path).map_err(|error| unreadable(&path, &error))?;
        let new = authority.renew(&old, Some(ends));
        lists.push(revoked_with(folder, &trusted)?);
        renewed.push((
            path,
            new.map_err(|error| Failure::Failed(format!("{}: {error}", folder.display())))?,
        ));
    }
    for ((folder, (path, certificate)), list) in folders.iter().zip(&renewed).zip(&lists) {
        // The trusted authorities come first. A node that reads the folder in between has its old
        // certificate, and the authority of that is still among them.
        write_trusted(folder, &trusted.authorities, list)?;
        replace(path, certificate)?;
    }
    show(folders)
}

/// Gives each folder the authorities and the list of revoked certificates from the authority's
/// folder.
pub(super) fn trust(folders: &[PathBuf], authority: &Path) -> Result<Answer, Failure> {
    let Kept { authority, trusted } = Kept::read(authority)?;
    let mut lists = Vec::new();
    for folder in folders {
        // An HTTPS client has only the file of authorities.
        if folder.join(CERTIFICATE).exists() || !folder.join(AUTHORITY).exists() {
            check_cluster(folder, &certificate(folder)?, &authority)?;
        }
        lists.push(revoked_with(folder, &trusted)?);
    }
    for (folder, list) in folders.iter().zip(&lists) {
        write_trusted(folder, &trusted.authorities, list)?;
    }
    let folders: Vec<String> = folders.iter().map(|folder| folder.display().to_string()).collect();
    let text = folders.iter().map(|folder| format!("{folder}\n")).collect::<String>();
    Ok(Answer::new(text, json!({ "folders": folders })))
}

/// Another cluster's authority would lock a node out, and its list of revocations is never read.
fn check_cluster(folder: &Path, found: &Certificate, authority: &Authority) -> Result<(), Failure> {
    if found.cluster == authority.cluster() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{}: belongs to cluster {}, but the authority to {}; nothing was changed",
        folder.display(),
        found.cluster,
        authority.cluster()
    )))
}

/// The authority's list of revoked certificates, followed by the lines that only the folder's list
/// has. Those were added by hand or by another authority, and dropping them would let somebody back in.
fn revoked_with(folder: &Path, trusted: &Trusted) -> Result<String, Failure> {
    let (own, _) = revoked(folder)?;
    let mut list = trusted.revoked.clone();
    let mut listed = Serial::list(&list).map_err(Failure::Failed)?;
    for (_, line) in text::entries(&own) {
        for serial in Serial::list(line).map_err(Failure::Failed)? {
            if listed.insert(serial) {
                add_line(&mut list, line);
            }
        }
    }
    Ok(list)
}

/// An editor may have left the last line open, and what followed on it would count as its remark.
fn add_line(list: &mut String, line: &str) {
    if !list.is_empty() && !list.ends_with('\n') {
        list.push('\n');
    }
    list.push_str(line);
    list.push('\n');
}

fn write_trusted(folder: &Path, authorities: &str, revoked: &str) -> Result<(), Failure> {
    replace(&folder.join(AUTHORITY), authorities)?;
    match revoked.is_empty() {
        true => Ok(()),
        false => replace(&folder.join(REVOKED), revoked),
    }
}

/// Parses what is no directory as a serial number. A short word such as `db01` is more likely the
/// name of a directory that lies elsewhere, since authorities draw at least 64 bits.
fn serial_of(who: &str) -> Result<Serial, Failure> {
    const DIGITS_MIN: usize = 16;
    if who.len() < DIGITS_MIN && who.len().is_multiple_of(2) && who.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(Failure::Failed(format!(
            "{who}: no such directory; give its path, or write `serial={who}` if it is a serial number"
        )));
    }
    who.parse()
        .map_err(|error| Failure::Failed(format!("no such directory, and {error}")))
}

/// Adds certificates to the list in the authority's folder. `whose` has folders of credentials, or
/// serial numbers of lost ones.
pub(super) fn revoke(whose: &[String], authority: &Path) -> Result<Answer, Failure> {
    // Only the owner of the authority may write the list.
    let kept = Kept::read(authority)?;
    let (mut list, mut listed) = revoked(authority)?;
    let mut serials = Vec::new();
    for who in whose {
        let folder = Path::new(who);
        let (serial, line) = match folder.is_dir() {
            true => {
                let found = certificate(folder)?;
                check_cluster(folder, &found, &kept.authority)?;
                let caller = found.caller.ok_or_else(|| {
                    let why = "an authority cannot be revoked; replace it with `plimsoll certs authority --after`";
                    Failure::Failed(format!("{}: {why}", folder.display()))
                })?;
                (found.serial.clone(), format!("{} {caller}", found.serial))
            }
            false => {
                let serial = serial_of(who)?;
                (serial.clone(), serial.to_string())
            }
        };
        serials.push(serial.to_string());
        if listed.insert(serial) {
            add_line(&mut list, &line);
        }
    }
    let path = authority.join(REVOKED);
    replace(&path, &list)?;
    let path = path.display().to_string();
    let text = format!(
        "{path} now lists them. Nodes reject them once they have the list: `plimsoll certs trust DIR... --authority {}`\n",
        authority.display()
    );
    Ok(Answer::new(text, json!({ "revoked": serials, "list": path })))
}
