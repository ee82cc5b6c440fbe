//! Any bytes as a node's answer: what a client may be told by a node of another release, or a sick
//! one.

#![no_main]

mod first;

use plimsoll::runtime::fuzzing;

libfuzzer_sys::fuzz_target!(init: first::put("decode_response", fuzzing::responses()), |bytes: &[u8]| {
    fuzzing::response(bytes);
});
