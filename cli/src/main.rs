//! The command line of Plimsoll, with only the built-in thunks and those of its bench.

use std::process::ExitCode;

/// A library must not choose the allocator, but a program may.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    plimsoll_cli::main_with(plimsoll_cli::registry())
}
