//! Serial numbers of certificates, and lists of revoked ones.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use rustls_pki_types::CertificateDer;

use crate::internal::text;

/// The serial number of a certificate, as in lists of revoked certificates: pairs of hexadecimal
/// digits. It can also be parsed as OpenSSL prints it: `serial=4A0F`, `4a:0f` or `18959 (0x4a0f)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serial(Vec<u8>);

impl Serial {
    /// Drops leading zeros, because DER puts one before a high first bit and most tools omit it.
    fn new(bytes: &[u8]) -> Self {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        Self(bytes[zeros.min(bytes.len().saturating_sub(1))..].to_vec())
    }

    pub(super) fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let parsed = webpki::EndEntityCert::try_from(certificate);
        let parsed = parsed.map_err(|error| format!("it cannot be read: {error}"))?;
        Ok(Self::new(parsed.serial()))
    }

    /// The serial numbers in a list of revoked certificates. The error names the line.
    #[doc(hidden)]
    pub fn list(list: &str) -> Result<BTreeSet<Self>, String> {
        let mut serials = BTreeSet::new();
        // `openssl x509 -text` prints a long number on the line below its label.
        for (number, line) in text::entries(list).filter(|(_, line)| !line.eq_ignore_ascii_case(LABELS[0])) {
            let (serial, _remark) = leading(line).ok_or_else(|| format!("line {number}: {}", invalid(line)))?;
            serials.insert(serial);
        }
        Ok(serials)
    }
}

/// What tools print in front of a serial number.
const LABELS: [&str; 4] = ["serial number:", "serial=", "serial:", "serial "];

/// Splits a text into the serial number at its start and the words after that.
fn leading(text: &str) -> Option<(Serial, Vec<&str>)> {
    let after = |label: &&str| {
        let (start, rest) = text.split_at_checked(label.len())?;
        start.eq_ignore_ascii_case(label).then_some(rest)
    };
    let words: Vec<&str> = LABELS
        .iter()
        .find_map(after)
        .unwrap_or(text)
        .split_whitespace()
        .collect();
    let is_pair = |word: &str| word.len() == 2 && word.bytes().all(|digit| digit.is_ascii_hexdigit());
    let of_number = |digits: &str| format!("{}{digits}", "0".repeat(digits.len() % 2));
    let (digits, count) = match words[..] {
        [] => return None,
        [decimal, hex, ..] if hex.starts_with("(0x") && decimal.bytes().all(|digit| digit.is_ascii_digit()) => {
            (of_number(hex.strip_prefix("(0x")?.strip_suffix(')')?), 2)
        }
        // Windows and browsers put spaces between the pairs.
        [first, ..] if is_pair(first) => {
            let count = words.iter().take_while(|word| is_pair(word)).count();
            (words[..count].concat(), count)
        }
        [first, ..] if first.split(':').all(is_pair) => (first.replace(':', ""), 1),
        [first, ..] => (first.strip_prefix("0x").map_or_else(|| first.to_owned(), of_number), 1),
    };
    let bytes = hex::decode(digits).ok().filter(|bytes| !bytes.is_empty())?;
    Some((Serial::new(&bytes), words[count..].to_vec()))
}

fn invalid(text: &str) -> String {
    format!("{text:?} is not a valid serial number (pairs of hexadecimal digits); `plimsoll certs show` prints it")
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&self.0))
    }
}

impl FromStr for Serial {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let whole = leading(text.trim()).filter(|(_, rest)| rest.is_empty());
        whole.map(|(serial, _)| serial).ok_or_else(|| invalid(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_notation_gives_the_same_number() {
        let serial = Serial::new(&[0, 0x8a, 0x0f]);
        assert_eq!(serial.to_string(), "8a0f");
        for text in [
            "8a0f",
            "008A0F",
            "serial=8A0F",
            "00:8a:0f",
            "8a 0f",
            "0x8a0f",
            "Serial Number: 35343 (0x8a0f)",
            "Serial Number:\n    8a:0f",
        ] {
            assert_eq!(text.parse().as_ref(), Ok(&serial), "{text}");
            let list = Serial::list(&format!("\u{feff}# revoked\r\n\r\n {text}\twriter ann\r\n"));
            assert_eq!(list, Ok([serial.clone()].into()), "{text}");
        }
    }

    #[test]
    fn a_line_that_would_revoke_nothing_is_refused() {
        for text in [
            "8a0",
            "+a",
            "8a:f",
            "8a:",
            "0x",
            "serial=",
            "8a0f,8b0f",
            "Revoked certificates",
            "éé",
        ] {
            assert!(text.parse::<Serial>().is_err(), "{text}");
            let error = Serial::list(&format!("8a0f\n{text}")).unwrap_err();
            assert!(error.starts_with("line 2: "), "{error}");
        }
    }
}
