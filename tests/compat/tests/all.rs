//! The tests of compatibility, in one program.

#[cfg(target_os = "linux")]
mod crashed;
mod first;
mod released;
#[cfg(unix)]
mod rolling;
mod support;
