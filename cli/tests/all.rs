//! The tests of the command line, in one program so that they are linked once.
//! `cargo test -p plimsoll-cli --test all backup::` runs those of `backup.rs`.

#[path = "../../tests/shape/mod.rs"]
mod shape;
mod support;

mod actions;
mod arguments;
mod backup;
mod bench;
mod certs;
mod cluster;
mod data;
mod deploys;
mod explain;
mod files;
mod full;
mod groups;
mod history;
mod http;
mod log;
mod members;
mod moves;
mod poison;
mod recovery;
mod regroup;
mod repair;
mod row_history;
mod rows;
mod serve;
mod silence;
mod stderr;
mod tables;
