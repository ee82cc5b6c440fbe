//! The scenarios that come with the simulator: the files of `sim/scenarios`, embedded in the
//! program.

use std::path::Path;

use crate::scenario::{Problem, Scenario, ScenarioError};

/// The name and text of each scenario, ordered by name.
pub const SCENARIOS: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// Loads the scenario that a user names: a file, or a bundled one. A single word without an
/// extension or a folder names a bundled scenario, and anything else is a file. `settings` have the
/// form `key.path=value`, and override the file.
///
/// # Errors
///
/// There is no scenario of that name, or it cannot be run: see [`Scenario::parse`].
pub fn load(name: &str, settings: &[String]) -> Result<Scenario, ScenarioError> {
    if !is_bare_name(name) {
        return Scenario::load(Path::new(name), settings);
    }
    match SCENARIOS.iter().find(|(bundled, _)| *bundled == name) {
        Some((_, text)) => Scenario::parse(&format!("{name}.toml"), text, settings),
        None => Err(ScenarioError {
            file: name.to_owned(),
            problems: vec![Problem {
                line: None,
                key: String::new(),
                message: format!("no such file or bundled scenario; the bundled ones are {}", names()),
            }],
        }),
    }
}

/// Whether [`load`] looks for this name among the bundled scenarios.
fn is_bare_name(name: &str) -> bool {
    let path = Path::new(name);
    path.extension().is_none() && path.components().count() == 1 && !path.is_file()
}

/// Each bundled scenario with its description, ordered by name.
pub fn descriptions() -> Vec<(&'static str, String)> {
    let described = SCENARIOS.iter().map(|(name, text)| {
        let description = Scenario::parse(name, text, &[]).map(|scenario| scenario.description);
        (
            *name,
            description.unwrap_or_else(|error| format!("cannot be run: {error}")),
        )
    });
    described.collect()
}

fn names() -> String {
    let names: Vec<&str> = SCENARIOS.iter().map(|(name, _)| *name).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bundled_scenario_can_be_run_says_what_it_shows_and_fails_on_a_stall() {
        for (name, text) in SCENARIOS {
            let scenario = Scenario::parse(name, text, &[]).unwrap();
            assert!(!scenario.description.is_empty(), "{name} has no description");
            assert!(scenario.checks.fail_on_stall, "{name} may stall");
            assert_eq!(scenario.features.drawn, scenario.swarm.is_some(), "{name}");
        }
    }

    #[test]
    fn an_unknown_name_is_told_the_known_ones() {
        let error = load("no-such-scenario", &[]).unwrap_err().to_string();
        assert!(
            error.contains("no-such-scenario") && error.contains(&names()),
            "{error}"
        );
    }
}
