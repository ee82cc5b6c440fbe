//! The tests of the model, in one program so that they are linked once.

mod bugs;
mod builds;
mod claims;
mod groups;
mod machines;
mod quorum_reads;
mod scenes;
mod search;
mod states;
mod trust;
mod walks;
