//! Any text as a scenario of the simulator, with and without a setting over it: it is one, or an
//! error says why not.

#![no_main]

mod first;

use plimsoll_sim::scenario::Scenario;

const TEXTS: [&str; 3] = [
    "[world]\nregions = ['a', 'b']\n",
    include_str!("../../../sim/scenarios/lost-disk.toml"),
    include_str!("../../../sim/scenarios/swarm.toml"),
];

libfuzzer_sys::fuzz_target!(init: first::put("read_scenario", TEXTS), |bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Err(error) = Scenario::parse("x", text, &[]) {
        assert!(!error.to_string().is_empty());
    }
    if let Some((setting, text)) = text.split_once('\n') {
        drop(Scenario::parse("x", text, &[setting.to_owned()]).map_err(|error| error.to_string()));
    }
});
