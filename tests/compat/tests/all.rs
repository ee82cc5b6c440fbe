//! The tests of compatibility, in one program.

mod first;
mod released;
#[cfg(unix)]
mod rolling;
mod support;

// The test is that these compile.
#[rustfmt::skip]
#[allow(unused_imports, unused_parens, dead_code)]
mod paths;
#[rustfmt::skip]
#[allow(unused_imports, unused_parens, dead_code)]
mod v0_2;
#[rustfmt::skip]
#[allow(unused_imports, unused_parens, dead_code)]
mod v0_3;
#[rustfmt::skip]
#[allow(unused_imports, unused_parens, dead_code)]
mod v0_4;
