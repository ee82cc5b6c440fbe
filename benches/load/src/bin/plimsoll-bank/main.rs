//! The nodes and the clients of `benches/groups.py`: a bank whose accounts belong to tenants.
//!
//! It runs in a directory with `credentials/` and `data/`, as `plimsoll certs all` and
//! `plimsoll init` write them. The addresses are those of the nodes, from node 1 on.

#![allow(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

mod bank;
mod clients;

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::net::{Credentials, CredentialsFiles};
use plimsoll::protocol::config::Profile;

use bank::Thunks;

const USAGE: &str = "usage: plimsoll-bank ADDRESS,... clients\n       \
                     plimsoll-bank ADDRESS,... node NUMBER SETTING_ms=MILLISECONDS...";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&Vec::from_iter(arguments.iter().map(String::as_str))).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let (addresses, role) = arguments.split_first().ok_or(USAGE)?;
    let addresses: Vec<SocketAddr> = addresses.split(',').map(str::parse).collect::<Result<_, _>>()?;
    let nodes: Vec<(u32, SocketAddr)> = (1..).zip(addresses).collect();
    match role {
        ["node", number, settings @ ..] => serve(number.parse()?, &nodes, profile(settings)?).await,
        ["clients"] => clients::obey(connect(&nodes).await?).await,
        _ => Err(USAGE.into()),
    }
}

async fn serve(own: u32, nodes: &[(u32, SocketAddr)], profile: Profile) -> Result<(), Box<dyn Error>> {
    let mut builder = Plimsoll::node(credentials(&format!("node-{own}"))?).folder(format!("data/node-{own}"));
    for &(node, address) in nodes {
        builder = match node == own {
            true => builder.listen(address),
            false => builder.peer(node, address.into()),
        };
    }
    let node = builder.profile(profile).thunks::<Thunks>().open().await?;
    node.stopped().await;
    Err("the node has stopped".into())
}

/// A handle for each node, which asks that one first.
async fn connect(nodes: &[(u32, SocketAddr)]) -> Result<Vec<Plimsoll>, Box<dyn Error>> {
    let mut handles = Vec::new();
    for first in 0..nodes.len() {
        let mut builder = Plimsoll::remote(credentials("client")?).deadline(Duration::from_secs(60));
        for &(node, address) in nodes[first..].iter().chain(&nodes[..first]) {
            builder = builder.node(node, address.into());
        }
        handles.push(builder.thunks::<Thunks>().open().await?);
    }
    Ok(handles)
}

fn credentials(name: &str) -> Result<Credentials, Box<dyn Error>> {
    let folder = Path::new("credentials").join(name);
    Ok(Credentials::read(&CredentialsFiles {
        certificate: folder.join("certificate.pem"),
        key: folder.join("key.pem"),
        authority: folder.join("authority.pem"),
    })?)
}

/// The profile of a data centre with these settings, which are named as in a scenario.
fn profile(settings: &[&str]) -> Result<Profile, Box<dyn Error>> {
    let mut profile = Profile::lan();
    for setting in settings {
        let (name, ms) = setting.split_once("_ms=").ok_or(USAGE)?;
        *match name {
            "active_tick" => &mut profile.active_tick,
            "quiet_tick" => &mut profile.quiet_tick,
            "retransmit_min" => &mut profile.retransmit_min,
            "retransmit_max" => &mut profile.retransmit_max,
            "gap_grace" => &mut profile.gap_grace,
            "fetch_after" => &mut profile.fetch_after,
            "suspect_after" => &mut profile.suspect_after,
            _ => return Err(format!("there is no setting {name}_ms").into()),
        } = Duration::from_millis(ms.parse()?);
    }
    Ok(profile)
}
