//! The command line of Plimsoll, with only the built-in thunks and those of its bench.

use std::process::ExitCode;

/// A library must not choose the allocator, but a program may.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc otherwise keeps freed memory for a second, in which a busy node frees half of a small
/// budget. `MIMALLOC_PURGE_DELAY` still overrides this.
#[allow(unsafe_code, reason = "the function takes two numbers, and no other thread runs yet")]
fn return_freed_memory_soon() {
    use std::ffi::{c_int, c_long};
    unsafe extern "C" {
        fn mi_option_set_default(option: c_int, value: c_long);
    }

    const PURGE_DELAY: c_int = 15;
    const DELAY_MS: c_long = 10;
    unsafe { mi_option_set_default(PURGE_DELAY, DELAY_MS) }
}

fn main() -> ExitCode {
    return_freed_memory_soon();
    plimsoll_cli::main_with(plimsoll_cli::registry())
}
