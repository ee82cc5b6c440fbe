//! Where a search begins that goes on from a run of the simulator: with what lay on the disks while
//! an epoch ended.
//!
//! `plimsoll-sim logs` writes the file. At the moment that it holds, the machines of all nodes lose
//! power; then all of them start again. Frames that were in flight are lost. What the cluster had
//! said and answered before is taken from the logs, see [`past`].

use std::fmt;
use std::sync::Arc;

use plimsoll_core::codec::decode_plain;
use plimsoll_protocol::LogEntry;

use crate::action::Action;
use crate::host::Host;
use crate::past::{self, Log};
use crate::property::Reached;
use crate::settings::{Disk, Settings};
use crate::state::{Spent, State};
use crate::step;

/// The logs of a cluster's nodes, by their numbers. Cheap to clone.
#[derive(Clone)]
pub struct Logs(Arc<[Log]>);

impl Logs {
    /// Reads a file of the simulator.
    ///
    /// *Errors* when it cannot be read, or holds no logs.
    pub fn read(path: &str) -> Result<Self, String> {
        let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
        Self::decode(&bytes)
    }

    /// The logs in the content of such a file.
    ///
    /// What a node knows of who the others are, and of its own runs, is left out: the nodes of the
    /// model do not ask.
    ///
    /// *Errors* when it holds no logs.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let logs: Vec<Vec<LogEntry>> = decode_plain(bytes).map_err(|error| error.to_string())?;
        let is_asked = |entry: &LogEntry| !matches!(entry, LogEntry::Run(_) | LogEntry::Written(_) | LogEntry::Met(_));
        let log = |log: Vec<LogEntry>| log.into_iter().filter(is_asked).map(Arc::new).collect();
        Ok(Self(logs.into_iter().map(log).collect()))
    }

    /// Whether a search with these settings can begin with the logs.
    ///
    /// *Errors*: what does not fit.
    pub fn check(&self, settings: &Settings) -> Result<(), &'static str> {
        if self.0.len() != settings.count() {
            return Err("the logs are of another number of nodes: set --nodes");
        }
        let members = settings.genesis().members;
        for entry in self.0.iter().flatten() {
            match &**entry {
                LogEntry::Covered { .. } => return Err("a log has lost its front: take an earlier moment"),
                LogEntry::Decree(decree) if decree.members != members => {
                    return Err("the members have changed, which is not in the model");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The state in which all nodes have started again, and what they had to write for it is
    /// durable. What they have said since is in flight. The bounds count from there.
    ///
    /// A node that starts later than the others is no different from one whose frames are late, so
    /// the orders in which they start are not searched.
    ///
    /// *Panics* when the settings do not fit.
    pub fn state(&self, settings: &Settings) -> State {
        assert_eq!(self.check(settings), Ok(()), "the logs do not fit");
        let hosts = self.0.iter().map(|log| Arc::new(Host::stopped(log.clone())));
        let mut state = State::new(hosts.collect(), past::history(&self.0, &settings.genesis()));
        for place in 0..settings.count() {
            state = step::after(settings, &state, Action::Restart(place));
            if settings.disk == Disk::Slow {
                state = step::after(settings, &state, Action::Sync(place));
            }
        }
        state.spent = Spent::default();
        state.depth = 0;
        Arc::make_mut(&mut state.history).milestones = Reached::default();
        state.seal()
    }
}

impl fmt::Debug for Logs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<usize> = self.0.iter().map(Vec::len).collect();
        write!(f, "logs of {entries:?} entries")
    }
}
