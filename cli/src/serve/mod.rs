//! A node in this process, until it is told to stop.

pub(crate) mod config;
mod http;
mod keys;
pub(crate) mod log;
mod reload;
mod size;
pub(crate) mod tended;
mod tokens;

use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::net::Caller;
use plimsoll::runtime::Members;
use plimsoll::thunk::Registry;
use serde_json::json;

use crate::ask::access::credentials;
use crate::command::code::COMMIT;
use crate::command::{Failure, say};
use crate::signals::{End, Hangup, hangup};
use crate::stderr;
use config::Config;
use log::LogForm;

/// Serves until SIGTERM or SIGINT comes, or the replica stops by itself. Returns an error if the
/// node did not start, or if it stopped without being told to.
pub(crate) fn run(config: Config, program: Program) -> Result<(), Failure> {
    log::begin(&config.log_level, config.log)?;
    log::silence_panics_of_thunks();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Failed(format!("cannot start the network threads: {error}")))?;
    runtime.block_on(serve(config, program))
}

/// The signals to a server.
struct Signals {
    /// Ends the server normally.
    end: End,
    /// Tells the server to read its credentials again.
    hangup: Hangup,
    /// The same signal, for the HTTP tokens.
    hangup_for_tokens: Hangup,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        Ok(Self {
            end: End::new()?,
            hangup: hangup()?,
            hangup_for_tokens: hangup()?,
        })
    }
}

async fn serve(config: Config, program: Program) -> Result<(), Failure> {
    // From here on signals are noticed, also while the folder is being read.
    let mut signals = Signals::new()?;
    let credentials = credentials(&config.credentials)?;
    let Caller::Node(own) = credentials.caller() else {
        let folder = config.credentials.display();
        let what = format!("{folder}: these are a client's credentials; a node needs its own (`plimsoll certs node`)");
        return Err(Failure::Failed(what));
    };
    let is_unknown = |member: &&u32| **member != own.number() && !config.peers.contains_key(member);
    let is_empty = !config.folder.join("identity").exists() && !config.folder.join("genesis").exists();
    let is_founding = is_empty && config.members.contains(&own.number());
    let has_proposal = is_empty && config.folder.join("proposal").is_dir();
    if let Some(member) = config.members.iter().find(is_unknown).filter(|_| is_founding) {
        return Err(Failure::Usage(format!(
            "n{member} is among the members, but has no address; add `--peer {member}=HOST:PORT`"
        )));
    }
    if let Some(file) = &config.http_tokens {
        file.warn_if_empty();
    }
    let ends = http::listen(&config, credentials.certificate())?;
    let interim = http::answer_while_opening(&ends, &credentials)?;
    let mut node = Plimsoll::node(credentials)
        .folder(&config.folder)
        .listen(config.listen)
        .profile(config.profile.clone())
        .deadline(config.deadline)
        .members(config.members.iter().copied())
        .commit(COMMIT)
        .registry(program.thunks);
    if let Some(name) = program.build_name {
        node = node.build_name(name);
    }
    if program.any_processor {
        node = node.any_processor();
    }
    if let Some(build) = program.stand_in {
        node = node.stand_in(build);
    }
    if let Some(advertise) = &config.advertise {
        node = node.advertise(advertise.clone());
    }
    if let Some(bytes) = config.memory_bytes {
        node = node.memory(bytes);
    }
    if let Some(bytes) = config.cache_bytes {
        node = node.cache(bytes);
    }
    if let Some(threads) = config.evaluation_threads {
        node = node.evaluation_threads(threads.get());
    }
    for (number, address) in config.peers.iter().filter(|(number, _)| **number != own.number()) {
        node = node.peer(*number, address.clone());
    }
    let database = tokio::select! {
        opened = node.open() => opened.map_err(|error| Failure::Failed(format!("{own} failed to start: {error}")))?,
        () = signals.end.next() => return Ok(()),
    };
    let urls: Vec<String> = ends.iter().map(ToString::to_string).collect();
    // Such a node has no status before all first members run.
    let members = match has_proposal || is_founding && config.members.len() > 1 {
        true => None,
        false => Some(database.members().await),
    };
    let members = members
        .transpose()
        .map_err(|error| Failure::Failed(format!("{own} stopped without a clean shutdown: {error}")))?;
    interim.end().await;
    say_that_it_serves(members.as_ref(), own, &config, &urls);
    let reloading_tokens = async {
        if let Some(file) = &config.http_tokens {
            file.reload_at(&mut signals.hangup_for_tokens).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        ended = http::answer(ends, &config.http_origins, &database) => {
            let why = ended.err().map_or_else(String::new, |error| format!(": {error}"));
            return Err(Failure::Failed(format!("{own} stopped serving HTTP{why}")));
        }
        () = tended::tend(&database, &config.credentials, &mut signals.hangup) => {}
        () = reloading_tokens => {}
        () = database.stopped() => {
            return Err(Failure::Failed(format!("{own} stopped unexpectedly; see the log")));
        }
        () = signals.end.next() => {}
    }
    tracing::info!(node = %own, "shutting down");
    tokio::select! {
        () = database.shutdown() => Ok(()),
        () = signals.end.next() => Err(Failure::Failed(format!("{own} received a second signal and stopped without waiting for the other nodes"))),
    }
}

/// Prints one line at every log level, because scripts that start nodes wait for it.
fn say_that_it_serves(members: Option<&Members>, own: NodeId, config: &Config, http: &[String]) {
    let address = members
        .and_then(|members| members.addresses.get(&own))
        .or(config.advertise.as_ref())
        .map(ToString::to_string);
    let address = address.unwrap_or_else(|| config.listen.to_string());
    let folder = config.folder.display().to_string();
    match config.log {
        LogForm::Human => {
            let http = match http.is_empty() {
                true => String::new(),
                false => format!(", and it answers {}", http.join(" ")),
            };
            let line = format!("{own} serves at {address}, its data directory is {folder}{http}");
            say(line);
        }
        LogForm::Json => {
            let mut line = json!({ "message": "serves", "node": own.number(), "address": address, "folder": folder });
            if !http.is_empty() {
                line["http"] = json!(http);
            }
            stderr::write(format!("{line}\n").as_bytes());
        }
    }
    let Some(members) = members else { return };
    let outside = config.peers.keys().map(|number| NodeId::new(*number));
    let outside: Vec<NodeId> = outside.filter(|peer| !members.members.contains(peer)).collect();
    if !outside.is_empty() {
        let names = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        tracing::warn!(
            members = names(&members.members),
            peers = names(&outside),
            "some peers are not members and store nothing; start each with an empty data directory and add it with \
             `plimsoll member add N`"
        );
    }
}

/// What belongs to one executable, and so is no key of the configuration file.
pub(crate) struct Program {
    pub(crate) thunks: Registry,
    pub(crate) build_name: Option<String>,
    pub(crate) any_processor: bool,
    pub(crate) stand_in: Option<String>,
}
