//! What `status` says of nodes that this release cannot serve beside.

use std::collections::BTreeMap;

use plimsoll::id::NodeId;
use plimsoll::runtime::CodeStatus;
use plimsoll_core::thunk::Level;

/// A warning that names the nodes below the floor, if there are any.
pub(super) fn outdated_nodes(code: &BTreeMap<NodeId, CodeStatus>) -> Option<String> {
    let outdated = code.iter().filter(|(_, code)| code.level < Level::FLOOR);
    let outdated = Vec::from_iter(outdated.map(|(node, _)| node.to_string()));
    if outdated.is_empty() {
        return None;
    }
    Some(format!(
        "warning: {} cannot serve beside this release while below level {}; let 0.5.0 reach that level first, or stop \
         all nodes and start them with this release",
        outdated.join(" "),
        Level::FLOOR
    ))
}
