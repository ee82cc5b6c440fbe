//! Any bytes as a block and as the index of a run, past their checksums: they are refused, or can
//! be searched.

#![no_main]

mod first;

use plimsoll_store::fuzzing::{example, run};

libfuzzer_sys::fuzz_target!(init: first::put("decode_run", example()), |bytes: &[u8]| run(bytes));
