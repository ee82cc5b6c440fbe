//! Finds the regions in which replicas answer given clients soonest. It tries every choice of
//! regions.
//!
//! It compares the least latencies that the delays allow, see [`bound`](crate::bound). A tick and a
//! sync add some milliseconds to these. It also chooses which members issue timestamps, because their
//! leads do not always hide the wait for them. A client asks the replica that answers it soonest.

pub mod trial;

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_core::quorum::majority;
use serde::{Deserialize, Serialize};

use crate::bound::seen_ms;
use crate::delays::{Delays, GivenDelays, SAME_REGION_RTT_MS, between};
use crate::scenario::DelayTable;
use crate::topology::Topology;

/// The most replicas that are placed: trying all choices of more takes long.
pub const REPLICAS_MAX: usize = 7;

/// The clients, and where replicas may be.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wish {
    /// The regions of the clients, each with its share of the transactions. The numbers need not
    /// add up to 1: only their proportion counts.
    pub clients: BTreeMap<String, f64>,
    /// The table of measured delays.
    pub delays: Option<DelayTable>,
    /// Round trips in milliseconds, from one region to another. They override the table. If only
    /// one direction is given, it counts for both.
    #[serde(default)]
    pub rtt_ms: GivenDelays,
    /// Where replicas may be. The default is every region that has a price, or every region if none
    /// has.
    pub regions: Option<BTreeSet<String>>,
    /// The price of a node in a region, per month and in any currency.
    #[serde(default)]
    pub prices: BTreeMap<String, f64>,
    /// How many nodes each region has at present. A [`trial`] compares the proposal with them.
    #[serde(default)]
    pub present: BTreeMap<String, usize>,
}

/// Regions with one replica in each.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Proposal {
    /// The regions, by name.
    pub replicas: Vec<String>,
    /// The price of the nodes per month; `None` if there are no prices.
    pub price: Option<f64>,
    /// The latencies while all regions are up.
    pub whole: Service,
    /// The latencies while one region is dead: the one whose loss costs most. `None` if no majority
    /// would be left. The clients of that region are alive, and ask other nodes.
    pub broken: Option<Broken>,
}

/// The latencies while a region is dead.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Broken {
    /// The region.
    pub dead: String,
    /// The latencies with the other regions.
    pub service: Service,
}

/// The latencies of the clients.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Service {
    /// The mean commit latency of all transactions, in milliseconds.
    pub mean_ms: f64,
    /// The commit latency of the region that waits longest, in milliseconds.
    pub longest_ms: f64,
    /// The regions in which a replica issues timestamps.
    pub coordinators: Vec<String>,
    /// For each region of clients, the replica that it asks and how long a commit takes.
    pub clients: Vec<Asked>,
}

/// The clients of a region, and the replica that they ask.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Asked {
    /// The clients' region.
    pub region: String,
    /// Their share of all transactions, 0 to 1.
    pub share: f64,
    /// The region of the replica that answers them soonest.
    pub asks: String,
    /// From the call to the answer, in milliseconds.
    pub commit_ms: f64,
}

/// What makes one proposal better than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Aim {
    /// The mean commit latency of all transactions.
    Mean,
    /// The commit latency of the slowest region.
    Longest,
    /// The mean commit latency during the worst single-region outage.
    #[value(name = "dead")]
    Broken,
}

impl Aim {
    /// Returns the rank of a proposal; a lower rank is better. Often a replica makes no difference
    /// while all are up. Then the proposal is better that helps most after a death.
    fn rank(self, proposal: &Proposal) -> (u64, u64) {
        let tenths = |ms: f64| (ms * 10.0).round() as u64;
        (tenths(self.of(proposal)), tenths(Self::Broken.of(proposal)))
    }

    fn of(self, proposal: &Proposal) -> f64 {
        match self {
            Self::Mean => proposal.whole.mean_ms,
            Self::Longest => proposal.whole.longest_ms,
            Self::Broken => proposal
                .broken
                .as_ref()
                .map_or(f64::INFINITY, |broken| broken.service.mean_ms),
        }
    }
}

/// Returns the best `count` proposals for this many replicas, the best one first.
///
/// # Errors
///
/// The error says what in the wish is impossible, with its key.
pub fn propose(wish: &Wish, replicas: usize, aim: Aim, count: usize) -> Result<Vec<Proposal>, String> {
    let map = Map::of(wish)?;
    if replicas == 0 || replicas > REPLICAS_MAX.min(map.places.len()) {
        let (most, regions) = (REPLICAS_MAX.min(map.places.len()), map.places.len());
        return Err(format!(
            "cannot place {replicas} replicas: with {regions} regions and one replica in each, choose 1 to {most}"
        ));
    }
    let mut best: Vec<Proposal> = Vec::new();
    let mut chosen: Vec<usize> = (0..replicas).collect();
    loop {
        let proposal = map.proposal(&chosen, wish);
        let place = best.partition_point(|other| aim.rank(other) <= aim.rank(&proposal));
        best.insert(place, proposal);
        best.truncate(count);
        // The next choice, in the order of the regions.
        let regions = map.places.len();
        let Some(moved) = (0..replicas)
            .rev()
            .find(|place| chosen[*place] < regions - replicas + place)
        else {
            return Ok(best);
        };
        let first = chosen[moved] + 1;
        for (place, region) in chosen[moved..].iter_mut().zip(first..) {
            *place = region;
        }
    }
}

/// The regions, by number.
struct Map<'a> {
    places: Vec<&'a str>,
    clients: Vec<(&'a str, f64)>,
    /// A topology with a node in each place.
    topology: Topology,
    /// The delays from the clients' regions to the places, by rows.
    to_replicas_ms: Vec<f64>,
}

impl<'a> Map<'a> {
    fn of(wish: &'a Wish) -> Result<Self, String> {
        let total: f64 = wish.clients.values().sum();
        if wish.clients.is_empty() || !wish.clients.values().all(|share| *share > 0.0 && share.is_finite()) {
            return Err(
                "clients: list each region with its share of the transactions, which must be above 0".to_owned(),
            );
        }
        let table = wish.delays.map(|table| Delays::of(table).regions()).unwrap_or_default();
        let given = wish.rtt_ms.iter().flat_map(|(from, row)| row.keys().chain([from]));
        let known: BTreeSet<&str> = table.iter().copied().chain(given.map(String::as_str)).collect();
        let places: Vec<&str> = match &wish.regions {
            Some(regions) => regions.iter().map(String::as_str).collect(),
            None if !wish.prices.is_empty() => wish.prices.keys().map(String::as_str).collect(),
            None => known.iter().copied().collect(),
        };
        let between = |from: &str, to: &str| {
            let given = between(&wish.rtt_ms, wish.delays, from, to);
            let same = (from == to && known.contains(from)).then_some(SAME_REGION_RTT_MS);
            given.or(same).ok_or_else(|| {
                format!("no delay between {from} and {to}: name a table by `delays` (\"aws\" or \"gcp\") that has both, or give it as rtt_ms.\"{from}\".\"{to}\"")
            })
        };
        let measure = |from: &[&str]| -> Result<Vec<f64>, String> {
            let pairs = from.iter().flat_map(|from| places.iter().map(move |to| (from, to)));
            pairs.map(|(from, to)| between(from, to)).collect()
        };
        let regions: Vec<&str> = wish.clients.keys().map(String::as_str).collect();
        Ok(Self {
            topology: Topology::new(
                places.iter().map(ToString::to_string).collect(),
                (0..places.len()).collect(),
                measure(&places)?,
            ),
            to_replicas_ms: measure(&regions)?,
            clients: wish
                .clients
                .iter()
                .map(|(region, share)| (region.as_str(), share / total))
                .collect(),
            places,
        })
    }

    fn proposal(&self, members: &[usize], wish: &Wish) -> Proposal {
        let name = |place: &usize| self.places[*place].to_owned();
        let whole = self.service(members, None).expect("all members are a majority");
        let broken = members.iter().map(|dead| {
            let service = self.service(members, Some(*dead))?;
            Some(Broken {
                dead: name(dead),
                service,
            })
        });
        // If one death leaves no majority, no latencies are shown for the others either.
        let broken: Option<Vec<Broken>> = broken.collect();
        let prices = members.iter().map(|place| wish.prices.get(self.places[*place]));
        Proposal {
            replicas: members.iter().map(name).collect(),
            price: prices.sum(),
            whole,
            broken: broken.and_then(|all| {
                all.into_iter()
                    .max_by(|one, other| one.service.mean_ms.total_cmp(&other.service.mean_ms))
            }),
        }
    }

    /// Returns the best latencies that these members can reach with the right coordinators; `None`
    /// without a majority.
    fn service(&self, members: &[usize], dead: Option<usize>) -> Option<Service> {
        let quorum = majority(members.len());
        let alive: Vec<usize> = members.iter().copied().filter(|member| Some(*member) != dead).collect();
        if alive.len() < quorum {
            return None;
        }
        let count = alive.len();
        let pairs = alive.iter().flat_map(|from| alive.iter().map(move |to| (*from, *to)));
        let seen_ms = |from, to| seen_ms(&self.topology, (&alive, quorum), from, to);
        // Each coordinator leads by half the round trip to its nearest majority.
        let seen: Vec<f64> = pairs
            .map(|(from, to)| seen_ms(from, to) + (seen_ms(to, to) - seen_ms(from, from)) / 2.0)
            .collect();
        // Each set of coordinators is a number, with a bit for each member.
        let best = (1_u32..1 << count).map(|set| (self.mean_ms(&alive, &seen, set), set));
        let (_, set) = best.min_by(|(one, _), (other, _)| one.total_cmp(other))?;
        let clients: Vec<Asked> = self
            .clients
            .iter()
            .enumerate()
            .map(|(client, (region, share))| {
                let (commit_ms, asked) = self.soonest(client, &alive, &seen, set);
                Asked {
                    region: (*region).to_owned(),
                    share: *share,
                    asks: self.places[asked].to_owned(),
                    commit_ms,
                }
            })
            .collect();
        let coordinators = (0..count).filter(|member| set & 1 << member != 0);
        Some(Service {
            mean_ms: clients.iter().map(|client| client.share * client.commit_ms).sum(),
            longest_ms: clients.iter().map(|client| client.commit_ms).fold(0.0, f64::max),
            coordinators: coordinators
                .map(|member| self.places[alive[member]].to_owned())
                .collect(),
            clients,
        })
    }

    fn mean_ms(&self, alive: &[usize], seen: &[f64], set: u32) -> f64 {
        let clients = self.clients.iter().enumerate();
        clients
            .map(|(client, (_, share))| share * self.soonest(client, alive, seen, set).0)
            .sum()
    }

    /// Returns how soon one of these coordinators can answer a client, and which one.
    fn soonest(&self, client: usize, alive: &[usize], seen: &[f64], set: u32) -> (f64, usize) {
        let coordinators = || (0..alive.len()).filter(|member| set & 1 << member != 0);
        let answers = coordinators().map(|asked| {
            let waits_ms = coordinators().map(|other| seen[other * alive.len() + asked]);
            let way_ms = self.to_replicas_ms[client * self.places.len() + alive[asked]];
            (way_ms + waits_ms.fold(0.0, f64::max), alive[asked])
        });
        let soonest = answers.min_by(|(one, _), (other, _)| one.total_cmp(other));
        soonest.expect("there is a coordinator")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bound::commit_ms;

    fn wish(text: &str) -> Wish {
        toml::from_str(text).expect("a wish")
    }

    fn best(text: &str, replicas: usize, aim: Aim) -> Proposal {
        propose(&wish(text), replicas, aim, 1).expect("it can be").remove(0)
    }

    #[test]
    fn clients_in_one_region_have_two_replicas_next_to_them_and_one_there() {
        let found = best("delays = 'aws'\nclients = { us-east-1 = 1 }", 3, Aim::Mean);
        assert!(found.replicas.contains(&"us-east-1".to_owned()));
        assert_eq!(
            found.whole.coordinators,
            ["us-east-1"],
            "there is nobody else to wait for"
        );
        // The round trip to the nearest region, and the one within the clients' own region.
        let nearest_ms = found.whole.mean_ms;
        assert!((10.0..11.5).contains(&nearest_ms), "{nearest_ms}");
        let broken = found.broken.expect("two are a majority");
        assert!(broken.service.mean_ms > nearest_ms);
    }

    /// With all members as coordinators, the latency is the bound that the simulator compares with.
    #[test]
    fn what_clients_wait_for_is_the_bound_of_the_simulator_and_the_way_there() {
        let text =
            "delays = 'aws'\nregions = ['ap-northeast-1', 'eu-west-1', 'us-east-1']\nclients = { eu-west-1 = 1 }";
        let (wish, members) = (wish(text), [0, 1, 2]);
        let map = Map::of(&wish).unwrap();
        let topology = &map.topology;
        let seen: Vec<f64> = (0..9)
            .map(|pair| seen_ms(topology, (&members, 2), pair / 3, pair % 3))
            .collect();
        let all = |asked: usize| (0..3).map(|other| seen[other * 3 + asked]).fold(0.0, f64::max);
        for node in members {
            assert!((all(node) - commit_ms(topology, node)).abs() < 1e-9, "at {node}");
        }
        let (ms, asked) = map.soonest(0, &members, &seen, 0b111);
        let own_ms = commit_ms(topology, asked) + map.to_replicas_ms[asked];
        assert!((ms - own_ms).abs() < 1e-9);
    }

    #[test]
    fn the_aim_decides_and_every_choice_is_tried() {
        let text = "delays = 'gcp'\nclients = { us-east1 = 60, europe-west1 = 30, asia-northeast1 = 10 }";
        let all = propose(&wish(text), 3, Aim::Mean, usize::MAX).unwrap();
        assert_eq!(all.len(), 20 * 19 * 18 / 6);
        let different: BTreeSet<&Vec<String>> = all.iter().map(|proposal| &proposal.replicas).collect();
        assert_eq!(different.len(), all.len());
        for aim in [Aim::Mean, Aim::Longest, Aim::Broken] {
            let least = all
                .iter()
                .map(|proposal| aim.of(proposal))
                .fold(f64::INFINITY, f64::min);
            let found = aim.of(&best(text, 3, aim));
            assert!((found - least).abs() < 0.1, "{aim:?}: {found} and {least}");
        }
    }

    #[test]
    fn regions_without_a_price_are_left_out_and_what_cannot_be_is_named() {
        let priced = "delays = 'aws'\nclients = { us-east-1 = 1 }\nprices = { us-west-2 = 100, eu-west-1 = 120.5, us-east-1 = 90 }";
        let found = best(priced, 3, Aim::Mean);
        assert_eq!((found.replicas.len(), found.price), (3, Some(310.5)));
        for (text, replicas, told) in [
            ("clients = { us-east-1 = 1 }", 1, "0 regions"),
            ("clients = { mars = 1 }\ndelays = 'aws'", 1, "no delay between mars and"),
            ("clients = { us-east-1 = 0 }\ndelays = 'aws'", 1, "above 0"),
            ("clients = { us-east-1 = 1 }\ndelays = 'aws'", 8, "choose 1 to 7"),
            (priced, 4, "with 3 regions and one replica in each"),
        ] {
            let error = propose(&wish(text), replicas, Aim::Mean, 1).unwrap_err();
            assert!(error.contains(told), "{error}");
        }
        let two = best("clients = { a = 1 }\nrtt_ms = { a = { b = 40 } }", 2, Aim::Broken);
        assert_eq!((two.broken, two.whole.mean_ms), (None, 40.0 + SAME_REGION_RTT_MS));
    }
}
