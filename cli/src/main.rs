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

/// Where the system makes every page huge that can be, a node takes half as much memory again.
/// mimalloc's `no_thp` only keeps it from asking for such pages.
fn refuse_huge_pages() {
    // A sandbox may forbid the call, which costs only memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

fn main() -> ExitCode {
    refuse_huge_pages();
    return_freed_memory_soon();
    plimsoll_cli::main_with(plimsoll_cli::registry())
}
