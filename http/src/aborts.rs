//! What a token for functions only sees of an abort. The text of a panic, a missed key or a row that
//! cannot be decoded may quote stored data, so only the kind is shown.

use plimsoll::table::Taken;
use plimsoll::transaction::Abort;
use serde_json::{Value as Json, json};

/// The kind that stands in for an abort; `None` if everybody may see the abort itself.
pub(crate) fn kind(abort: &Abort) -> Option<&'static str> {
    Some(match abort {
        // A unique index refuses in the function's name, and quotes the key.
        Abort::Declined { .. } if abort.reason::<Taken>().is_some() => "taken",
        Abort::Refused(_) | Abort::Declined { .. } => return None,
        // These speak only of the caller's id, and clients tell them by their text.
        Abort::Expired { .. } | Abort::FromFuture { .. } => return None,
        Abort::Undeclared { .. } => "undeclared",
        Abort::Panicked { .. } => "panicked",
        Abort::Malformed(_) => "malformed",
        Abort::TooLarge { .. } => "too_large",
        Abort::TooDeep { .. } => "too_deep",
        Abort::Cancelled { .. } => "cancelled",
        Abort::Stale { .. } => "stale",
        Abort::Reserved { .. } => "reserved",
        Abort::NotDeterministic { .. } => "not_deterministic",
        Abort::TooCostly { .. } => "too_costly",
        Abort::Skipped => "skipped",
        Abort::IdTaken { .. } => "id_taken",
        Abort::KeyMissed { .. } => "key_missed",
        Abort::TooWide { .. } => "too_wide",
        _ => "other",
    })
}

/// Puts the kind in the place of the `reason` and `detail`.
pub(crate) fn conceal(kind: &str, json: &mut Json) {
    json["kind"] = json!(kind);
    json["reason"] = json!(format!("{kind}; a token for functions only is not shown the details"));
    if let Some(fields) = json.as_object_mut() {
        fields.remove("detail");
    }
}
