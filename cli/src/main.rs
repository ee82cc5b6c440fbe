//! The command line of Plimsoll, with only the built-in thunks and those of its bench.

use std::ffi::c_long;
use std::process::ExitCode;

/// A library must not choose the allocator, but a program may.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc otherwise keeps freed memory for a second, in which a busy node frees half of a small
/// budget. `MIMALLOC_PURGE_DELAY` still overrides this.
fn return_freed_memory_soon() {
    const DELAY_MS: c_long = 10;
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, DELAY_MS);
    }
}

fn main() -> ExitCode {
    return_freed_memory_soon();
    plimsoll_cli::main_with(plimsoll_cli::registry())
}
