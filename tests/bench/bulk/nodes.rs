//! The processes of our cluster, and the commands that are run beside them. All are this program.

#![allow(unsafe_code, reason = "the standard library sends no SIGTERM")]

use std::ffi::{c_int, c_ulong};
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::net::{Credentials, CredentialsFiles};

use crate::application::{RELEASE, registry};
use crate::fallible::{Fallible, ensure};
use crate::output::output_of;
use crate::setting::setting;

unsafe extern "C" {
    safe fn kill(process: c_int, signal: c_int) -> c_int;
    fn prctl(option: c_int, ...) -> c_int;
}

fn address(node: u32) -> SocketAddr {
    ([127, 0, 0, 1], setting("PORT_BASE", 13_300) as u16 + node as u16).into()
}

/// The command `plimsoll` of a release, with these arguments.
pub(crate) fn plimsoll(release: &str, words: &str) -> Fallible<Command> {
    let nodes = [1, 2, 3].map(|node| format!("{node}={}", address(node))).join(",");
    let variable = match words.starts_with("serve") {
        true => "PLIMSOLL_PEERS",
        false => "PLIMSOLL_NODES",
    };
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(words.split(' '))
        .env(RELEASE, release)
        .env(variable, nodes);
    Ok(command)
}

pub(crate) fn issue_certificates() -> Fallible {
    output_of(&mut plimsoll("first", "certs all --nodes 4 --out keys")?).map(drop)
}

pub(crate) async fn connect(client: &str, release: &str) -> Fallible<Plimsoll> {
    let file = |part| format!("keys/{client}/{part}.pem").into();
    let files = CredentialsFiles {
        certificate: file("certificate"),
        key: file("key"),
        authority: file("authority"),
    };
    let mut remote = Plimsoll::remote(Credentials::read(&files)?)
        .registry(registry(release)?)
        .deadline(Duration::from_secs(60));
    for node in 1..=3 {
        remote = remote.node(node, address(node).into());
    }
    Ok(remote.open().await?)
}

/// The memory budget of each replica, unless it has the default.
pub(crate) fn budget_mib() -> Option<u64> {
    Some(setting("MEMORY_MIB", 0)).filter(|mib| *mib > 0)
}

pub(crate) struct Node(Child);

impl Node {
    pub(crate) fn start(node: u32, release: &str) -> Fallible<Self> {
        const SIGNAL_AT_END_OF_PARENT: c_int = 1;
        const SIGKILL: c_ulong = 9;
        let files = format!("--folder ours/node-{node} --credentials keys/node-{node}");
        let words = format!("serve {files} --listen {} --build-name {release}", address(node));
        let mut command = plimsoll(release, &words)?;
        command.args(budget_mib().map(|mib| format!("--memory={mib}MiB")));
        let end_with_parent = || {
            unsafe { prctl(SIGNAL_AT_END_OF_PARENT, SIGKILL) };
            Ok(())
        };
        unsafe { command.pre_exec(end_with_parent) };
        let log = File::options().create(true).append(true).open("nodes.log")?;
        Ok(Self(command.stdout(Stdio::null()).stderr(log).spawn()?))
    }

    /// Starts the first three nodes, and waits until they listen. A packet that came earlier would
    /// be repeated only after a while.
    pub(crate) async fn start_three(release: &str) -> Fallible<Vec<Self>> {
        let nodes = (1..=3).map(|node| Self::start(node, release)).collect();
        for _ in 0..5_000 {
            let sockets = std::fs::read_to_string("/proc/net/udp")?;
            if (1..=3).all(|node| sockets.contains(&format!("0100007F:{:04X} ", address(node).port()))) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        nodes
    }

    pub(crate) fn process(&self) -> u32 {
        self.0.id()
    }

    /// Shuts these nodes down side by side.
    pub(crate) fn stop_all(mut nodes: Vec<Self>) -> Fallible {
        const SIGTERM: c_int = 15;
        for node in &nodes {
            kill(node.process() as c_int, SIGTERM);
        }
        for node in &mut nodes {
            ensure!(node.0.wait()?.success(), "a node has failed");
        }
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
