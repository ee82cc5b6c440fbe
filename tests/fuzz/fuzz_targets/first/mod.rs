//! The first inputs of a target: a fuzzer guesses neither a checksum nor the shape of a request.

use std::fs;
use std::path::Path;

/// Puts inputs into the corpus of a target, which reads it next.
pub fn put(target: &str, inputs: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
    fs::create_dir_all(&folder).expect("the corpus can be written");
    for (number, input) in inputs.into_iter().enumerate() {
        fs::write(folder.join(format!("first-{number}")), input).expect("the corpus can be written");
    }
}

/// The golden frame of the tests, header and payload.
#[allow(dead_code, reason = "two targets of many begin with it")]
pub fn golden_frame() -> Vec<u8> {
    let lines = include_str!("../../../golden/frame-v2.hex").lines();
    let digits = lines.flat_map(|line| line.split('#').next().unwrap_or("").split_whitespace());
    let bytes = digits.map(|byte| u8::from_str_radix(byte, 16).expect("it is written in bytes"));
    bytes.collect()
}
