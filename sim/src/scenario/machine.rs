//! The `[world.machine]` block: measured costs, and which processes share cores.

use std::num::NonZeroUsize;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::calibration::Calibration;

/// The machines on which nodes run as threads with measured costs.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MachineConfig {
    /// Their costs.
    pub calibration: NamedCalibration,
    /// How many cores each has. The default is the number that the measured machine had.
    pub cores: Option<NonZeroUsize>,
    /// What runs on one machine.
    #[serde(default)]
    pub layout: Layout,
}

impl MachineConfig {
    /// How many cores each machine has.
    pub fn core_count(&self) -> usize {
        self.cores.map_or(self.calibration.costs.probes.cores, usize::from)
    }
}

/// A calibration, which a scenario file gives by its name.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct NamedCalibration {
    /// The name of a bundled calibration, or the path of a file.
    pub name: String,
    /// What was loaded.
    pub(crate) costs: Arc<Calibration>,
}

impl TryFrom<String> for NamedCalibration {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let costs = Arc::new(Calibration::load(&name)?);
        Ok(Self { name, costs })
    }
}

impl From<NamedCalibration> for String {
    fn from(calibration: NamedCalibration) -> Self {
        calibration.name
    }
}

/// What runs on one machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Layout {
    /// Each node has a machine. Clients run elsewhere, and cost nothing.
    #[default]
    Apart,
    /// All nodes and clients are processes of one machine. They share its cores and its disk.
    Together,
    /// All nodes and clients are in one process, without a network between them.
    Embedded,
}

/// How the requests of clients reach the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientKind {
    /// Each request goes to one node.
    #[default]
    Plain,
    /// As with a handle of the library: a request goes on to other nodes if its node is slow,
    /// silent or refuses.
    Library,
}
