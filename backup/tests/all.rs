//! The tests of backups, in one program.

mod backup;
mod tables;
