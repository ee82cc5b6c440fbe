//! The `[checks]` block: the checks that a run makes only on request.

use serde::{Deserialize, Serialize};

/// The optional checks. All are off by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ChecksConfig {
    /// Whether a stall, unanswered final reads and a run without work are failures.
    pub fail_on_stall: bool,
    /// Whether progress is judged for each group and node, and not only for the whole cluster. The
    /// load then goes on until each has shown progress.
    pub strict: bool,
    /// Whether a node that reports ready must answer strict reads.
    pub readiness: bool,
}
