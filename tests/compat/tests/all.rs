//! The tests of compatibility, in one program.

mod first;
mod released;
#[cfg(unix)]
mod rolling;
mod support;
