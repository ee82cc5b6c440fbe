//! `place`: finds the regions for replicas.

use std::fmt::Write;
use std::path::PathBuf;

use clap::ValueEnum;
use plimsoll_sim::internal::page;
use plimsoll_sim::internal::placement::trial::{Trial, try_out};
use plimsoll_sim::internal::placement::{Aim, Proposal, Wish, propose};

use super::{ManyRuns, UNUSABLE, conclude, print, quoted, say};

const FILE: &str = "\
The file, in TOML:
  delays = \"aws\"                                     # the table of measured delays, or \"gcp\"
  clients = { us-east-1 = 60, eu-west-1 = 40 }       # regions with their shares of the transactions
  prices = { us-east-1 = 140, eu-west-1 = 155 }      # optional: monthly price of a node; other regions are not considered
  regions = [\"us-east-1\", \"eu-west-1\"]               # optional: where replicas may be
  rtt_ms = { eu-west-1 = { office = 12 } }           # optional: round trips that override the table
  present = { us-east-1 = 2, eu-west-1 = 1 }         # optional: the current nodes, to compare with

With --html the best proposal and the present nodes are also simulated: healthy, and with each region down.";

#[derive(clap::Args)]
#[command(after_help = FILE)]
pub(crate) struct PlaceArguments {
    /// A file that says where the clients are.
    #[arg(long, value_name = "FILE")]
    clients: PathBuf,
    /// Number of replicas, 1 to 7, each in its own region.
    #[arg(long, value_name = "N", default_value_t = 3)]
    replicas: usize,
    /// The latency to minimize.
    #[arg(long, value_enum, default_value_t = Aim::Mean)]
    by: Aim,
    /// Number of proposals to show.
    #[arg(long, value_name = "N", default_value_t = 3)]
    show: usize,
    #[command(flatten)]
    runs: ManyRuns,
}

/// Finds the best regions and prints them. Returns the exit status.
pub(crate) fn place(arguments: &PlaceArguments) -> u8 {
    let file = arguments.clients.display();
    let read = plimsoll::internal::text::read(&arguments.clients).map_err(|error| format!("cannot be read: {error}"));
    let wish = read.and_then(|text| toml::from_str::<Wish>(&text).map_err(|error| error.to_string()));
    let (proposals, trials) = match wish.and_then(|wish| search(arguments, &wish)) {
        Ok(found) => found,
        Err(error) => {
            say(format_args!("{file}: {}", error.trim_end()));
            return UNUSABLE;
        }
    };
    let text = table(&proposals) + &trials.iter().map(table_of_trial).collect::<String>();
    let page = || page::of_placement(&proposals, &trials, &again(arguments));
    conclude(
        Trial::judgement(&trials),
        print(&text).and(arguments.runs.write(&proposals, page)),
    )
}

fn search(arguments: &PlaceArguments, wish: &Wish) -> Result<(Vec<Proposal>, Vec<Trial>), String> {
    let proposals = propose(wish, arguments.replicas, arguments.by, arguments.show.max(1))?;
    let trials = match arguments.runs.html {
        Some(_) => try_out(wish, &proposals[0], arguments.runs.jobs())?,
        None => Vec::new(),
    };
    Ok((proposals, trials))
}

/// The command that makes the page again.
fn again(
    PlaceArguments {
        clients,
        replicas,
        by,
        show,
        ..
    }: &PlaceArguments,
) -> String {
    let aim = by.to_possible_value().expect("every aim has a name");
    let (file, by) = (quoted(&clients.to_string_lossy()), aim.get_name());
    format!("plimsoll-sim place --clients {file} --replicas {replicas} --by {by} --show {show} --html place.html")
}

fn table_of_trial(trial: &Trial) -> String {
    let width = trial.nodes.keys().map(String::len).fold(4, usize::max);
    let mut text = format!(
        "\n{}\n   {:width$}  simulated, ms  computed  longest wait  checks\n",
        trial.title(),
        "dead"
    );
    for case in &trial.cases {
        let _ = writeln!(
            text,
            "   {:width$}  {:>13.1}  {:>8.1}  {:>12.0}  {}",
            case.name(),
            case.mean_ms(),
            case.least.mean_ms,
            case.longest_ms,
            case.judgement.name()
        );
    }
    for region in &trial.vital {
        let _ = writeln!(text, "   {region:width$}  no majority");
    }
    text
}

fn table(proposals: &[Proposal]) -> String {
    let mut text = String::new();
    for (number, proposal) in (1..).zip(proposals) {
        let (whole, replicas) = (&proposal.whole, proposal.replicas.join(", "));
        let price = proposal
            .price
            .map_or_else(String::new, |price| format!(", {price} a month"));
        let _ = writeln!(text, "{number}. {replicas}: {:.1} ms in the mean{price}", whole.mean_ms);
        let _ = writeln!(text, "   timestamps from {}", whole.coordinators.join(", "));
        let dead = proposal.broken.as_ref();
        let width = whole
            .clients
            .iter()
            .map(|client| client.region.len())
            .fold(10, usize::max);
        let asked = whole.clients.iter().map(|client| client.asks.len()).fold(4, usize::max);
        let head = dead.map_or_else(
            || "a region dead: no majority".to_owned(),
            |broken| format!("{} dead: {:.1} in the mean", broken.dead, broken.service.mean_ms),
        );
        let _ = writeln!(
            text,
            "   {:width$}  share  {:asked$}  commit, ms  {head}",
            "clients in", "asks"
        );
        for (place, client) in whole.clients.iter().enumerate() {
            let broken = dead.map_or_else(String::new, |broken| {
                let then = &broken.service.clients[place];
                format!("{:.1}, asks {}", then.commit_ms, then.asks)
            });
            let _ = writeln!(
                text,
                "   {:width$}  {:>3.0} %  {:asked$}  {:>10.1}  {broken}",
                client.region,
                client.share * 100.0,
                client.asks,
                client.commit_ms
            );
        }
        text.push('\n');
    }
    text.push_str("(lower bounds from network delays; a tick and a sync add about 2 ms)\n");
    text
}
