//! Hashes the code in an executable or a shared library, quickly in a debug build too.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use plimsoll_core::thunk::build::extend_hash;

/// A piece stays in the processor's cache between reading and hashing.
const PIECE_BYTES: u64 = 256 << 10;

/// How much of a file's end counts although it is not loaded. Packagers append data there.
const TAIL_BYTES: u64 = 64 << 10;

/// Adds a file's length, its loaded segments and its end to `hash`.
///
/// That leaves out the debug information, which is most of a debug build. The linker's build id
/// would be quicker still, but it can be fixed by a flag, and it survives a patch of the file.
pub(super) fn hash_file(mut file: &File, mut hash: u64) -> io::Result<u64> {
    let length = file.metadata()?.len();
    let loaded = loaded_bytes(file).map_or(length, |loaded| loaded.min(length));
    let tail = length.saturating_sub(TAIL_BYTES).max(loaded);
    hash = extend_hash(&length.to_le_bytes(), hash);

    // A program's debug build compiles our dependencies without optimisation too, and a hash in
    // Rust then takes seconds. The tag of AES-GCM is a hash in assembly, several times as fast as
    // SHA-256. Its key can be public, since nobody makes builds collide on purpose.
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &[0; 16]).expect("the key has 128 bits"));
    let mut buffer = vec![0; PIECE_BYTES as usize];
    for Range { start, end } in [0..loaded, tail..length] {
        file.seek(SeekFrom::Start(start))?;
        for at in (start..end).step_by(PIECE_BYTES as usize) {
            let piece = &mut buffer[..(end - at).min(PIECE_BYTES) as usize];
            file.read_exact(piece)?;
            let nonce = Nonce::assume_unique_for_key([0; 12]);
            let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), piece);
            hash = extend_hash(tag.expect("a piece is short").as_ref(), hash);
        }
    }
    Ok(hash)
}

/// Where the last segment ends, in a little-endian ELF file of 64 bits. The executables of macOS
/// and Windows keep their debug information in other files.
fn loaded_bytes(mut file: &File) -> Option<u64> {
    const MAGIC: &[u8] = b"\x7fELF\x02\x01";
    const SEGMENT_HEADER_BYTES: usize = 56;
    let long = |bytes: &[u8], at: usize| Some(u64::from_le_bytes(*bytes[at..].first_chunk()?));
    let short = |bytes: &[u8], at: usize| Some(usize::from(u16::from_le_bytes(*bytes[at..].first_chunk()?)));

    let mut header = [0; 64];
    file.rewind().and_then(|()| file.read_exact(&mut header)).ok()?;
    if !header.starts_with(MAGIC) || short(&header, 54)? != SEGMENT_HEADER_BYTES {
        return None;
    }
    let mut segments = vec![0; short(&header, 56)? * SEGMENT_HEADER_BYTES];
    file.seek(SeekFrom::Start(long(&header, 32)?)).ok()?;
    file.read_exact(&mut segments).ok()?;
    let end_of = |segment: &[u8]| Some(long(segment, 8)?.saturating_add(long(segment, 32)?));
    segments.chunks(SEGMENT_HEADER_BYTES).filter_map(end_of).max()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const LOADED: usize = 600_000;
    const LENGTH: usize = 1_000_000;

    /// An ELF file with two segments, the second of which ends at `LOADED`.
    fn executable() -> Vec<u8> {
        let mut bytes = vec![0; LENGTH];
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
        put(0, b"\x7fELF\x02\x01");
        put(32, &[64]);
        put(54, &[56, 0, 2, 0]);
        put(64 + 32, &4096_u64.to_le_bytes());
        put(120 + 8, &4096_u64.to_le_bytes());
        put(120 + 32, &(LOADED as u64 - 4096).to_le_bytes());
        bytes
    }

    fn hash_of(bytes: &[u8]) -> u64 {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        hash_file(&file, 0).unwrap()
    }

    fn counts(bytes: &[u8], at: usize) -> bool {
        let mut edited = bytes.to_vec();
        edited[at] ^= 1;
        hash_of(&edited) != hash_of(bytes)
    }

    #[test]
    fn code_length_and_end_count_but_debug_information_does_not() {
        let bytes = executable();
        let tail = LENGTH - TAIL_BYTES as usize;
        for at in [20, 5000, PIECE_BYTES as usize, LOADED - 1, tail, LENGTH - 1] {
            assert!(counts(&bytes, at), "byte {at}");
        }
        assert!(!counts(&bytes, LOADED) && !counts(&bytes, tail - 1));
        assert_ne!(hash_of(&[&bytes[..], &[0]].concat()), hash_of(&bytes));
    }

    #[test]
    fn all_of_a_file_counts_whose_segments_cannot_be_read() {
        // Another format, and a table of segments beyond the end.
        for spoilt in [0, 39] {
            let mut bytes = executable();
            bytes[spoilt] = 0xff;
            assert!(counts(&bytes, LOADED));
        }
        assert_ne!(hash_of(b""), hash_of(b"\x7fELF"));
    }

    #[test]
    #[cfg(all(target_os = "linux", target_pointer_width = "64", target_endian = "little"))]
    fn the_segments_of_this_executable_include_its_constants() {
        let constant = std::hint::black_box(b"a text that only this test has");
        let path = std::env::current_exe().unwrap();
        let loaded = loaded_bytes(&File::open(&path).unwrap()).unwrap() as usize;
        let bytes = std::fs::read(path).unwrap();
        assert!(loaded < bytes.len());
        assert!(bytes[..loaded].windows(constant.len()).any(|window| window == constant));
    }
}
