//! Client requests of valgrind, by which a program tells callgrind what to count.

#![allow(unsafe_code, reason = "a request is a sequence of instructions")]
#![allow(dead_code, reason = "each benchmark uses a part")]

pub(crate) const IS_VALGRIND: usize = 0x1001;
const CALLGRIND: usize = 0x4354_0000;
/// Forgets the counts.
pub(crate) const FORGET: usize = CALLGRIND + 1;
/// Writes them out, under the label to which the argument points.
pub(crate) const DUMP: usize = CALLGRIND + 3;
pub(crate) const INSTRUMENT: usize = CALLGRIND + 4;

/// It gives 0 on a real processor.
#[cfg(target_arch = "x86_64")]
pub(crate) fn request(number: usize, argument: usize) -> usize {
    let (words, mut answer) = ([number, argument, 0, 0, 0, 0], 0);
    unsafe {
        std::arch::asm!("rol rdi, 3; rol rdi, 13; rol rdi, 61; rol rdi, 51; xchg rbx, rbx", in("rax") words.as_ptr(), inout("rdx") answer, out("rdi") _)
    };
    answer
}

#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn request(_: usize, _: usize) -> usize {
    0
}
