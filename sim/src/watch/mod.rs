//! A run that a person watches in a browser, and disturbs.
//!
//! The browser keeps the pace: it asks for some virtual time, and gets a picture of the world. A
//! click never reaches into the world. It adds a fault to the scenario, and the world is run again
//! from its start up to the present. So the scenario always replays exactly what was seen. See
//! `docs/internals/decisions.md#diagrams-replay-the-simulation`.

mod click;
mod http;
mod live;
#[cfg(test)]
mod tests;

use serde::Deserialize;
use serde_json::{Value, json};

use click::Click;
pub use http::serve;
use live::Live;

use crate::page::{faults_of, of_run};
use crate::recording::{Around, Recording};
use crate::run::{Finished, run};
use crate::scenario::{ExpectConfig, Problem, Scenario, ScenarioError};
use crate::swarm::{budget, draw};
use crate::world::sickness::has_room_for_sickness;

/// What the page asks for. Times are virtual microseconds.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Order {
    /// Go on for this long, or for less if that is much work.
    Advance(u64),
    /// Go on to the next event.
    Step,
    /// Go to this moment, forward or back.
    Seek(u64),
    /// Begin or end a fault now.
    Click(Click),
    /// Take the last click back, and go to the moment before it.
    Undo,
}

/// A scenario that is being watched, with the faults that were added to it.
pub struct Session {
    name: String,
    seed: u64,
    scenario: Scenario,
    /// The scenario and the moment before each click.
    earlier: Vec<(Scenario, u64)>,
    live: Live,
    /// The judged run of the scenario, once it was needed.
    finished: Option<Finished>,
}

impl Session {
    /// Begins the run that [`run`](crate::run::run) makes of this scenario and seed.
    ///
    /// # Errors
    ///
    /// The scenario cannot be run. The error lists all reasons.
    pub fn new(name: &str, scenario: &Scenario, seed: u64) -> Result<Self, String> {
        let scenario = draw(scenario, seed);
        Ok(Self {
            live: Live::new(&scenario, seed).map_err(|problems| in_words(name, problems))?,
            name: name.to_owned(),
            seed,
            scenario,
            earlier: Vec::new(),
            finished: None,
        })
    }

    /// Carries out an order, and returns the picture after it. After an error nothing has changed.
    fn obey(&mut self, order: Order) -> Result<Value, String> {
        let mut events = Vec::new();
        match order {
            Order::Advance(by_us) => self.live.advance(by_us),
            Order::Step => events = self.live.step(),
            Order::Seek(at_us) if at_us >= self.live.world.now_us() => self.live.run_until(at_us),
            Order::Seek(at_us) => self.replay(self.scenario.clone(), at_us)?,
            Order::Click(click) => self.click(click)?,
            Order::Undo => {
                let (scenario, at_us) = self.earlier.pop().ok_or("there is no click to take back")?;
                self.replay(scenario, at_us)?;
            }
        }
        let checks = self.live.world.is_over().then(|| self.finished().report.checks.clone());
        Ok(json!({
            "name": self.name,
            "seed": self.seed,
            "load_s": self.scenario.world.load_s,
            "faults": faults_of(&self.scenario, f64::INFINITY),
            "cuts": click::cut_links(&self.scenario, &self.live),
            "clicks": self.earlier.len(),
            "is_beyond_budget": self.scenario.faults.beyond_budget,
            "events": events,
            "checks": checks,
            "world": self.live.picture(),
        }))
    }

    fn click(&mut self, click: Click) -> Result<(), String> {
        if self.live.world.is_over() {
            return Err("the run is over: go back on the time line first".to_owned());
        }
        let before = (self.scenario.clone(), self.live.world.now_us());
        // The next whole millisecond: the past stays as it was, and the file gets short numbers.
        let at_us = (before.1 / 1_000 + 1) * 1_000;
        let mut scenario = self.scenario.clone();
        click.write(&mut scenario.faults, &self.live, at_us)?;
        // What the file expects was meant for its own faults.
        scenario.expect = ExpectConfig::default();
        let (first, _) = self.earlier.first().unwrap_or(&before);
        scenario.faults.beyond_budget = false;
        let adds_to_lasting_fault = scenario.faults.lasting && !has_room_for_sickness(&scenario);
        scenario.faults.beyond_budget =
            first.faults.beyond_budget || adds_to_lasting_fault || budget::check(&scenario).is_err();
        self.replay(scenario, at_us)?;
        self.earlier.push(before);
        Ok(())
    }

    fn replay(&mut self, scenario: Scenario, until_us: u64) -> Result<(), String> {
        self.live = Live::new(&scenario, self.seed).map_err(|problems| in_words(&self.name, problems))?;
        self.live.run_until(until_us);
        (self.scenario, self.finished) = (scenario, None);
        Ok(())
    }

    fn finished(&mut self) -> &Finished {
        let judge = || run(&self.name, &self.scenario, self.seed, &mut |_| {}).expect("its world was made before");
        self.finished.get_or_insert_with(judge)
    }

    fn replay_command(&self) -> String {
        format!("plimsoll-sim run watched.toml --seed {}", self.seed)
    }

    /// The scenario with all clicks, as a file.
    fn file(&self) -> Result<String, String> {
        let text = toml::to_string(&self.scenario).map_err(|error| error.to_string())?;
        Ok(format!("# {}\n{text}", self.replay_command()))
    }

    /// The page of the whole run. Until the run is over, its diagram is around the present.
    fn report(&mut self) -> Result<String, String> {
        let (scenario, replay) = (self.scenario.clone(), self.replay_command());
        let now_us = self.live.world.now_us();
        let finished = self.finished();
        let around = (now_us < finished.virtual_us).then_some(Around::Moment(now_us));
        let recording = Recording::of(finished, &scenario, around.as_ref())?;
        Ok(of_run(finished, &scenario, &recording, &replay))
    }
}

fn in_words(name: &str, problems: Vec<Problem>) -> String {
    let file = name.to_owned();
    ScenarioError { file, problems }.to_string()
}
