//! Tells apart machines that compute floating-point functions differently.
//!
//! The system's library chooses its code for `exp` or `sin` by the processor, and versions differ,
//! so one executable may round differently on two nodes. Only about one result in a thousand shows
//! that, which is why there are so many inputs.

use std::hint::black_box;

use xxhash_rust::xxh3::Xxh3;

const INPUTS: u32 = 8_192;

macro_rules! functions {
    ($float:ty) => {{
        let all: [fn($float) -> $float; 21] = [
            <$float>::exp,
            <$float>::exp2,
            <$float>::exp_m1,
            <$float>::ln,
            <$float>::ln_1p,
            <$float>::log2,
            <$float>::log10,
            <$float>::cbrt,
            <$float>::sin,
            <$float>::cos,
            <$float>::tan,
            <$float>::atan,
            <$float>::sinh,
            <$float>::cosh,
            <$float>::tanh,
            |x| (x / 8.0).asin(),
            |x| (x / 8.0).acos(),
            |x| x.atan2(1.7),
            |x| x.hypot(1.7),
            |x| x.powf(1.7),
            |x| (1.0 + x / 64.0).powf(5.3 * x),
        ];
        all
    }};
}

/// Extends the hash of a program by the results of those functions on this machine.
pub(crate) fn extend(program: u64) -> u64 {
    let mut hash = Xxh3::with_seed(program);
    for number in 1..=INPUTS {
        // Above 0 and below 8, where every function has a result that is a number. The compiler
        // must not compute them.
        let input = black_box(f64::from(number.wrapping_mul(0x9e37_79b9)) / f64::from(1 << 29));
        for function in functions!(f64) {
            hash.update(&function(input).to_le_bytes());
        }
        for function in functions!(f32) {
            hash.update(&function(input as f32).to_le_bytes());
        }
    }
    hash.digest()
}
