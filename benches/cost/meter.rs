//! Tells callgrind where a figure begins and ends.
#![allow(unsafe_code)]

use std::ffi::c_int;

unsafe extern "C" {
    fn clock_gettime(clock: c_int, time: *mut [i64; 2]) -> c_int;
}

/// A client request of valgrind. It gives 0 on a real processor.
fn request(number: usize, argument: usize) -> usize {
    let (words, mut answer) = ([number, argument, 0, 0, 0, 0], 0);
    unsafe {
        std::arch::asm!("rol rdi, 3; rol rdi, 13; rol rdi, 61; rol rdi, 51; xchg rbx, rbx", in("rax") words.as_ptr(), inout("rdx") answer, out("rdi") _)
    };
    answer
}

/// `begin` forgets the counts. Any other label, `NAME OPERATIONS TAKEN_OFF`, writes them out.
/// Without valgrind it prints the processor time so far, in microseconds.
pub(crate) fn mark(who: &str, label: &str) {
    const IS_VALGRIND: usize = 0x1001;
    const CALLGRIND: usize = 0x4354_0000;
    const COUNTERS: c_int = 99;
    let (is_counted, mut read) = (request(IS_VALGRIND, 0) > 0, [0; 2]);
    unsafe { clock_gettime(if is_counted { COUNTERS } else { 2 }, &mut read) };
    if !is_counted {
        return eprintln!("{who} {} {label}", read[0] * 1_000_000 + read[1] / 1_000);
    }
    // Twelve nodes start uninstrumented, which is faster.
    request(CALLGRIND + 4, 0);
    let text = format!("{who} {label} {} {}\0", read[0], read[1]);
    request(CALLGRIND + if label == "begin" { 1 } else { 3 }, text.as_ptr() as usize);
}
