//! The hash of a thunk's source. Comments and layout do not count, and neither does the compiler.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// FNV-1a over the texts of the tokens.
pub(crate) fn of_source(source: TokenStream) -> u64 {
    let mut texts = Vec::new();
    flatten(source, &mut texts);
    let bytes = texts.iter().flat_map(|text| text.bytes().chain(*b" "));
    bytes.fold(0xCBF2_9CE4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3)
    })
}

fn flatten(tokens: TokenStream, texts: &mut Vec<String>) {
    for token in tokens {
        let TokenTree::Group(group) = token else {
            texts.push(token.to_string());
            continue;
        };
        let brackets = match group.delimiter() {
            Delimiter::Parenthesis => Some(["(", ")"]),
            Delimiter::Brace => Some(["{", "}"]),
            Delimiter::Bracket => Some(["[", "]"]),
            Delimiter::None => None,
        };
        texts.extend(brackets.map(|[open, _]| open.to_owned()));
        flatten(group.stream(), texts);
        // A formatter adds and removes such a comma.
        texts.pop_if(|last| last == ",");
        texts.extend(brackets.map(|[_, close]| close.to_owned()));
    }
}
