//! Deploys and upgrades: editing code, restarting or upgrading never changes stored data.

mod clusters;
mod described;
mod edits;
pub(crate) mod ledger;
mod levels;
mod quarantine;
mod rebuild;
mod restarts;
pub(crate) mod rollouts;
mod values;
