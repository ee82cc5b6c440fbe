//! Any text as a name that people give: addresses, clients, serial numbers. Each has one spelling.

#![no_main]

mod first;

use std::fmt::Display;
use std::str::FromStr;

use plimsoll::net::{Address, Serial};
use plimsoll::role::{Client, ClientName};

const TEXTS: [&str; 6] = [
    "127.0.0.1:80",
    "[::1%3]:7400",
    "db1.example.org:7400",
    "ann-2",
    "00ff17",
    "[::ffff:1.2.3.4]:1",
];

fn assert_has_one_spelling<T: FromStr + Display>(text: &str) {
    if let Ok(name) = text.parse::<T>() {
        let spelt = name.to_string();
        let again = spelt.parse::<T>().map(|again| again.to_string());
        assert_eq!(again.ok().as_ref(), Some(&spelt));
    }
}

libfuzzer_sys::fuzz_target!(init: first::put("read_names", TEXTS), |bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    assert_has_one_spelling::<Address>(text);
    assert_has_one_spelling::<ClientName>(text);
    assert_has_one_spelling::<Serial>(text);
    if let Ok(client) = text.parse::<Client>() {
        assert_eq!(client.name.to_string(), text);
    }
});
