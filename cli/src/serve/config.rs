//! The settings of a node. Flags override the environment, the environment overrides a file, and a
//! file overrides the defaults.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use plimsoll::Profile;
use plimsoll::net::Address;
use plimsoll_http::{Access, Origin};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::keys::KEYS;
use super::log::{LogFilter, LogForm};
use super::size::Size;
use super::tokens::TokenFile;
use crate::ask::access::{Place, node_number, socket};
use crate::command::Failure;

/// A node's settings. Each is also a key of the configuration file, with `_` for `-`.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Flags {
    /// The node's data directory.
    #[arg(long, value_name = "DIR", env = "PLIMSOLL_FOLDER", hide_env_values = true)]
    folder: Option<PathBuf>,
    /// Directory of certificate.pem, key.pem and authority.pem.
    #[arg(long, value_name = "DIR", env = "PLIMSOLL_CREDENTIALS", hide_env_values = true)]
    credentials: Option<PathBuf>,
    /// UDP address and port to listen on. Default: 0.0.0.0:7400
    #[arg(long, value_name = "ADDRESS:PORT", env = "PLIMSOLL_LISTEN", hide_env_values = true, value_parser = socket)]
    listen: Option<SocketAddr>,
    /// Address at which others reach this node. Default: the value of --listen
    #[arg(long, value_name = "HOST:PORT", env = "PLIMSOLL_ADVERTISE", hide_env_values = true)]
    advertise: Option<Address>,
    /// Another node and its address. Repeat the flag, or separate nodes with commas in the
    /// environment.
    #[arg(
        long = "peer",
        value_name = "N=HOST:PORT",
        env = "PLIMSOLL_PEERS",
        hide_env_values = true
    )]
    #[arg(value_delimiter = ',')]
    peers: Option<Vec<Place>>,
    /// Ids of a new cluster's first members, separated by commas. If all of them have empty data
    /// directories, they found the cluster. Default: none
    #[arg(long, value_name = "N,N,..", env = "PLIMSOLL_MEMBERS", hide_env_values = true)]
    #[arg(value_delimiter = ',', value_parser = node_number)]
    members: Option<Vec<u32>>,
    /// Timing profile. Default: lan
    #[arg(long, value_enum, env = "PLIMSOLL_PROFILE", hide_env_values = true)]
    profile: Option<ProfileName>,
    /// Interval between a busy node's messages to each peer, such as 2ms. Default: from the profile
    #[arg(long, value_name = "TIME", env = "PLIMSOLL_TICK", hide_env_values = true)]
    tick: Option<humantime::Duration>,
    /// Interval between an idle node's messages to each peer. Default: 100ms
    #[arg(long, value_name = "TIME", env = "PLIMSOLL_IDLE_TICK", hide_env_values = true)]
    idle_tick: Option<humantime::Duration>,
    /// Failure detection timeout: how long a node may be silent before the others continue without
    /// it. Default: from the profile
    #[arg(long, value_name = "TIME", env = "PLIMSOLL_SUSPECT_AFTER", hide_env_values = true)]
    suspect_after: Option<humantime::Duration>,
    /// Maximum clock offset between healthy machines; must be the same on all nodes. Default: 500ms
    #[arg(long, value_name = "TIME", env = "PLIMSOLL_CLOCK_OFFSET_MAX", hide_env_values = true)]
    clock_offset_max: Option<humantime::Duration>,
    /// Timeout for calls within this process, in milliseconds. Default: 10000
    #[arg(long, value_name = "MS", env = "PLIMSOLL_DEADLINE_MS", hide_env_values = true)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    deadline_ms: Option<u64>,
    /// Memory budget of the node, such as 512MiB or 4GiB; at least 128MiB. Default: half of the
    /// machine's memory, or of its container's
    #[arg(long, value_name = "SIZE", env = "PLIMSOLL_MEMORY", hide_env_values = true)]
    memory: Option<Size>,
    /// Size of the read cache, in MiB. Default: about a quarter of the memory budget
    #[arg(long, value_name = "MB", env = "PLIMSOLL_CACHE_MB", hide_env_values = true)]
    cache_mb: Option<u32>,
    /// Maximum number of evaluation threads. Default: the number of processors, from 2 to 8
    #[arg(long, value_name = "N", env = "PLIMSOLL_EVALUATION_THREADS", hide_env_values = true)]
    evaluation_threads: Option<NonZeroUsize>,
    /// The address and port for HTTP: health, metrics, and data in JSON. Default: none
    #[arg(long, value_name = "ADDRESS:PORT", env = "PLIMSOLL_HTTP", hide_env_values = true, value_parser = socket)]
    http: Option<SocketAddr>,
    /// The address and port for HTTPS, with this node's certificate. Default: none
    #[arg(long, value_name = "ADDRESS:PORT", env = "PLIMSOLL_HTTPS", hide_env_values = true, value_parser = socket)]
    https: Option<SocketAddr>,
    /// File of tokens for the HTTP data API, with lines such as `writer 9f86d081884c7d65`. Default:
    /// none, and no data is served
    #[arg(long, value_name = "FILE", env = "PLIMSOLL_HTTP_TOKENS", hide_env_values = true)]
    http_tokens: Option<PathBuf>,
    /// Without --http-tokens, serve data on a loopback address to every program of this machine,
    /// which includes a proxy and so its clients. Default: false
    #[arg(long, value_name = "BOOL", env = "PLIMSOLL_HTTP_OPEN", hide_env_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    http_open: Option<bool>,
    /// Accept tokens at an --http address that is not loopback, because a TLS proxy or the network
    /// protects them. Default: false
    #[arg(long, value_name = "BOOL", env = "PLIMSOLL_HTTP_UNENCRYPTED", hide_env_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    http_unencrypted: Option<bool>,
    /// Origins whose web pages may read and write over HTTP, separated by commas, such as
    /// `https://shop.example.org`. Default: none
    #[arg(
        long,
        value_name = "ORIGIN,..",
        env = "PLIMSOLL_HTTP_ORIGINS",
        hide_env_values = true
    )]
    #[arg(value_delimiter = ',')]
    http_origins: Option<Vec<Origin>>,
    /// Format of the log on standard error. Default: human
    #[arg(long, value_enum, env = "PLIMSOLL_LOG", hide_env_values = true)]
    log: Option<LogForm>,
    /// Log level: off, error, warn, info, debug or trace, optionally followed by levels per target,
    /// as in info,plimsoll::transaction=trace. Default: info
    #[arg(long, value_name = "LEVEL", env = "PLIMSOLL_LOG_LEVEL", hide_env_values = true)]
    log_level: Option<LogFilter>,
}

/// The content of a settings file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    folder: Option<PathBuf>,
    credentials: Option<PathBuf>,
    listen: Option<SocketAddr>,
    advertise: Option<Parsed<Address>>,
    peers: Option<BTreeMap<Number, Parsed<Address>>>,
    members: Option<Vec<Number>>,
    profile: Option<ProfileName>,
    tick: Option<Parsed<humantime::Duration>>,
    idle_tick: Option<Parsed<humantime::Duration>>,
    suspect_after: Option<Parsed<humantime::Duration>>,
    clock_offset_max: Option<Parsed<humantime::Duration>>,
    deadline_ms: Option<std::num::NonZeroU64>,
    memory: Option<Parsed<Size>>,
    cache_mb: Option<u32>,
    evaluation_threads: Option<NonZeroUsize>,
    http: Option<SocketAddr>,
    https: Option<SocketAddr>,
    http_tokens: Option<PathBuf>,
    http_open: Option<bool>,
    http_unencrypted: Option<bool>,
    http_origins: Option<Vec<Parsed<Origin>>>,
    log: Option<LogForm>,
    log_level: Option<Parsed<LogFilter>>,
}

/// A value that is written as a string.
#[derive(Clone, Debug)]
struct Parsed<T>(T);

impl<'de, T: std::str::FromStr<Err: std::fmt::Display>> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Self).map_err(D::Error::custom)
    }
}

/// The number of a node, as the key of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Number(u32);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl serde::de::Visitor<'_> for Visitor {
            type Value = Number;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a node id, 1 or higher")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Number, E> {
                self.visit_str(&number.to_string())
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Number, E> {
                node_number(text).map(Number).map_err(E::custom)
            }
        }

        deserializer.deserialize_any(Visitor)
    }
}

/// The timing profiles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ProfileName {
    /// Nodes within a data centre.
    #[default]
    Lan,
    /// Nodes in several regions.
    Wan,
}

/// The settings from all sources; `None` for those that were not given.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    folder: Option<PathBuf>,
    credentials: Option<PathBuf>,
    listen: SocketAddr,
    advertise: Option<Address>,
    peers: BTreeMap<u32, Address>,
    members: Vec<u32>,
    profile: ProfileName,
    tick: Option<humantime::Duration>,
    idle_tick: Option<humantime::Duration>,
    suspect_after: Option<humantime::Duration>,
    clock_offset_max: Option<humantime::Duration>,
    deadline_ms: u64,
    memory: Option<Size>,
    cache_mb: Option<u32>,
    evaluation_threads: Option<NonZeroUsize>,
    http: Option<SocketAddr>,
    https: Option<SocketAddr>,
    http_tokens: Option<PathBuf>,
    http_open: bool,
    http_unencrypted: bool,
    http_origins: Vec<Origin>,
    log: LogForm,
    log_level: LogFilter,
}

/// An address at which a node answers HTTP.
#[derive(Clone, Debug)]
pub(crate) struct HttpEnd {
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    /// The access to data there.
    pub(crate) access: Access,
}

/// Everything that is needed to start a node.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) folder: PathBuf,
    pub(crate) credentials: PathBuf,
    pub(crate) listen: SocketAddr,
    pub(crate) advertise: Option<Address>,
    pub(crate) peers: BTreeMap<u32, Address>,
    pub(crate) members: Vec<u32>,
    pub(crate) profile: Profile,
    pub(crate) deadline: Duration,
    pub(crate) memory_bytes: Option<usize>,
    pub(crate) cache_bytes: Option<usize>,
    pub(crate) evaluation_threads: Option<NonZeroUsize>,
    pub(crate) http: Vec<HttpEnd>,
    pub(crate) http_tokens: Option<TokenFile>,
    pub(crate) http_origins: Vec<Origin>,
    pub(crate) log: LogForm,
    pub(crate) log_level: LogFilter,
}

fn read(path: &Path) -> Result<File, Failure> {
    let shown = path.display();
    let text = plimsoll::internal::text::read(path)
        .map_err(|error| Failure::Usage(format!("{shown}: cannot be read: {error}")))?;
    let mut file: File = toml::from_str(&text).map_err(|error| Failure::Usage(format!("{shown}: {error}")))?;
    // Paths in a file are relative to the folder of the file.
    let beside = path.parent().unwrap_or(Path::new(""));
    for folder in [&mut file.folder, &mut file.credentials, &mut file.http_tokens]
        .into_iter()
        .flatten()
    {
        *folder = beside.join(&*folder);
    }
    Ok(file)
}

impl Settings {
    /// Combines the flags and the environment with the file, which they override. The error says
    /// that the file cannot be read, or that it has something that is no setting. It names the
    /// line.
    pub(crate) fn new(flags: Flags, path: Option<&Path>) -> Result<Self, Failure> {
        let file = path.map(read).transpose()?.unwrap_or_default();
        let of_file = |peers: BTreeMap<Number, Parsed<Address>>| peers.into_iter().map(|(n, at)| (n.0, at.0)).collect();
        let span = |flag: Option<humantime::Duration>, key: Option<Parsed<_>>| flag.or(key.map(|span| span.0));
        let numbers = |members: Vec<Number>| members.into_iter().map(|member| member.0).collect();
        let origins = |origins: Vec<Parsed<Origin>>| origins.into_iter().map(|origin| origin.0).collect();
        let of_flags = |peers: Vec<Place>| peers.into_iter().map(|peer| (peer.number, peer.address)).collect();
        Ok(Self {
            folder: flags.folder.or(file.folder),
            credentials: flags.credentials.or(file.credentials),
            listen: flags.listen.or(file.listen).unwrap_or(([0, 0, 0, 0], 7400).into()),
            advertise: flags.advertise.or(file.advertise.map(|address| address.0)),
            peers: flags
                .peers
                .map(of_flags)
                .or(file.peers.map(of_file))
                .unwrap_or_default(),
            members: flags.members.or(file.members.map(numbers)).unwrap_or_default(),
            profile: flags.profile.or(file.profile).unwrap_or_default(),
            tick: span(flags.tick, file.tick),
            idle_tick: span(flags.idle_tick, file.idle_tick),
            suspect_after: span(flags.suspect_after, file.suspect_after),
            clock_offset_max: span(flags.clock_offset_max, file.clock_offset_max),
            deadline_ms: flags.deadline_ms.or(file.deadline_ms.map(u64::from)).unwrap_or(10_000),
            memory: flags.memory.or(file.memory.map(|Parsed(size)| size)),
            cache_mb: flags.cache_mb.or(file.cache_mb),
            evaluation_threads: flags.evaluation_threads.or(file.evaluation_threads),
            http: flags.http.or(file.http),
            https: flags.https.or(file.https),
            http_tokens: flags.http_tokens.or(file.http_tokens),
            http_open: flags.http_open.or(file.http_open).unwrap_or(false),
            http_unencrypted: flags.http_unencrypted.or(file.http_unencrypted).unwrap_or(false),
            http_origins: flags
                .http_origins
                .or(file.http_origins.map(origins))
                .unwrap_or_default(),
            log: flags.log.or(file.log).unwrap_or_default(),
            log_level: flags
                .log_level
                .or(file.log_level.map(|filter| filter.0))
                .unwrap_or_default(),
        })
    }

    /// The settings as a file. Each has its description, its default and the variable that
    /// overrides it.
    pub(crate) fn file(&self) -> String {
        let mut text = String::new();
        for (key, default, what) in KEYS {
            let variable = format!("PLIMSOLL_{}", key.to_uppercase());
            let _ = writeln!(text, "# {what}\n# Default: {default}. Environment: {variable}");
            let _ = match self.value(key) {
                Some(value) => writeln!(text, "{key} = {value}\n"),
                None => writeln!(text, "# {key} =\n"),
            };
        }
        text.trim_end().to_owned() + "\n"
    }

    /// The value of a key in TOML; `None` if there is none.
    fn value(&self, key: &str) -> Option<String> {
        let string = |text: String| toml::Value::String(text).to_string();
        let span = |span: Option<humantime::Duration>| span.map(|span| string(span.to_string()));
        // A path on the command line is relative to the current folder, and one in a file to the
        // folder of the file.
        let path = |path: &Option<PathBuf>| {
            let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
            path.as_ref().map(|path| string(absolute(path).display().to_string()))
        };
        fn word(value: &impl ValueEnum) -> String {
            value
                .to_possible_value()
                .map_or_else(String::new, |value| value.get_name().to_owned())
        }
        match key {
            "folder" => path(&self.folder),
            "credentials" => path(&self.credentials),
            "listen" => Some(string(self.listen.to_string())),
            "advertise" => self.advertise.as_ref().map(|address| string(address.to_string())),
            "peers" => {
                let peers = self.peers.iter();
                let peers: Vec<_> = peers
                    .map(|(number, at)| format!("{number} = {}", string(at.to_string())))
                    .collect();
                (!peers.is_empty()).then(|| format!("{{ {} }}", peers.join(", ")))
            }
            "members" => (!self.members.is_empty()).then(|| format!("{:?}", self.members)),
            "profile" => Some(string(word(&self.profile))),
            "tick" => span(self.tick),
            "idle_tick" => span(self.idle_tick),
            "suspect_after" => span(self.suspect_after),
            "clock_offset_max" => span(self.clock_offset_max),
            "deadline_ms" => Some(self.deadline_ms.to_string()),
            "memory" => self.memory.map(|size| string(size.to_string())),
            "cache_mb" => self.cache_mb.map(|mb| mb.to_string()),
            "evaluation_threads" => self.evaluation_threads.map(|count| count.to_string()),
            "http" => self.http.map(|address| string(address.to_string())),
            "https" => self.https.map(|address| string(address.to_string())),
            "http_tokens" => path(&self.http_tokens),
            "http_open" => self.http_open.then(|| "true".to_owned()),
            "http_unencrypted" => self.http_unencrypted.then(|| "true".to_owned()),
            "http_origins" => {
                let origins: Vec<_> = self.http_origins.iter().map(|it| string(it.to_string())).collect();
                (!origins.is_empty()).then(|| format!("[{}]", origins.join(", ")))
            }
            "log" => Some(string(word(&self.log))),
            "log_level" => Some(string(self.log_level.to_string())),
            other => unreachable!("{other} is no key"),
        }
    }

    /// The time constants: those of the profile, with the changes. Returns an error if they
    /// contradict each other.
    fn constants(&self) -> Result<Profile, Failure> {
        let base = match self.profile {
            ProfileName::Lan => Profile::lan(),
            ProfileName::Wan => Profile::wan(),
        };
        let or = |span: Option<humantime::Duration>, base| span.map_or(base, Duration::from);
        let constants = Profile {
            active_tick: or(self.tick, base.active_tick),
            idle_tick: or(self.idle_tick, base.idle_tick),
            suspect_after: or(self.suspect_after, base.suspect_after),
            clock_offset_max: or(self.clock_offset_max, base.clock_offset_max),
            ..base
        };
        match constants.validate() {
            Ok(()) => Ok(constants),
            Err(error) => Err(Failure::Usage(format!(
                "{error}: see `tick`, `idle_tick`, `suspect_after` and `clock_offset_max`, which can be set by \
                 flag, environment variable or configuration file"
            ))),
        }
    }

    /// Returns an error if the file of the tokens cannot be used.
    fn tokens(&self) -> Result<Option<TokenFile>, Failure> {
        let read =
            |path: &Path| TokenFile::read(path).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())));
        self.http_tokens.as_deref().map(read).transpose()
    }

    /// Refuses to let tokens and data cross a network in the clear, unless that is asked for.
    fn check_encryption(&self) -> Result<(), Failure> {
        let Some(address) = self.http.filter(|address| !address.ip().is_loopback()) else {
            return Ok(());
        };
        if self.http_tokens.is_none() || self.http_unencrypted {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "tokens and data would reach --http {address} unencrypted; use --https instead, or if a TLS proxy or the \
             network protects them, set PLIMSOLL_HTTP_UNENCRYPTED=true (--http-unencrypted)"
        )))
    }

    /// Where HTTP is answered.
    fn http(&self, file: Option<&TokenFile>) -> Vec<HttpEnd> {
        let ends = [(self.http, false), (self.https, true)].into_iter();
        let ends = ends.filter_map(|(address, is_tls)| Some((address?, is_tls)));
        let end = |(address, is_tls): (SocketAddr, bool)| {
            let without = if self.http_open && address.ip().is_loopback() {
                Access::Machine
            } else {
                Access::Closed
            };
            let access = file.map_or(without, |file| Access::Tokens(file.tokens.clone()));
            HttpEnd {
                address,
                is_tls,
                access,
            }
        };
        ends.map(end).collect()
    }

    /// The complete configuration of a node. Returns an error if a required setting is missing, or
    /// if the time constants contradict each other.
    pub(crate) fn complete(self) -> Result<Config, Failure> {
        let lacks = |key: &str, flag: &str| {
            let variable = key.to_uppercase();
            Failure::Usage(format!(
                "{key} is not set; set `{key}` in the configuration file, PLIMSOLL_{variable}, or {flag}"
            ))
        };
        if self.advertise.is_none() && self.listen.ip().is_unspecified() {
            let listen = self.listen;
            return Err(Failure::Usage(format!(
                "the node listens on all addresses ({listen}), so it needs an address to advertise; set `advertise` \
                 in the configuration file, PLIMSOLL_ADVERTISE, or --advertise to an address at which the others \
                 reach it"
            )));
        }
        self.check_encryption()?;
        let (profile, http_tokens) = (self.constants()?, self.tokens()?);
        let http = self.http(http_tokens.as_ref());
        Ok(Config {
            folder: self.folder.ok_or_else(|| lacks("folder", "--folder"))?,
            credentials: self.credentials.ok_or_else(|| lacks("credentials", "--credentials"))?,
            listen: self.listen,
            advertise: self.advertise,
            peers: self.peers,
            members: self.members,
            profile,
            deadline: Duration::from_millis(self.deadline_ms),
            memory_bytes: self.memory.map(Size::bytes),
            cache_bytes: self.cache_mb.map(|mb| (mb as usize) << 20),
            evaluation_threads: self.evaluation_threads,
            http,
            http_tokens,
            http_origins: self.http_origins,
            log: self.log,
            log_level: self.log_level.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn settings(text: &str, flags: Flags) -> Result<Settings, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        fs::write(&path, text).unwrap();
        Settings::new(flags, Some(&path)).map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_flag_is_over_the_file_and_the_file_over_the_default() {
        let flags = Flags {
            log: Some(LogForm::Json),
            ..Flags::default()
        };
        let text = "log = \"human\"\nlog_level = \"warn\"\npeers = { 2 = \"db2:7400\" }\n";
        let found = settings(text, flags).unwrap();
        assert_eq!(
            (found.log, found.log_level, found.profile),
            (LogForm::Json, "warn".parse().unwrap(), ProfileName::Lan)
        );
        assert_eq!(found.peers, BTreeMap::from([(2, "db2:7400".parse().unwrap())]));
    }

    #[test]
    fn what_is_no_setting_is_refused_with_its_line() {
        for (text, line, what) in [
            ("\nfoldr = \"x\"", "line 2", "unknown field `foldr`"),
            ("log = 'json'\nlog = 'human'", "line 2", "duplicate key"),
            ("members = [0]", "line 1", "nodes are numbered from 1"),
            ("peers = { 0 = \"db2:7400\" }", "line 1", "nodes are numbered from 1"),
            ("listen = \"here\"", "line 1", "invalid socket address"),
            (
                "log = \"human\"\nadvertise = \"db1\"",
                "line 2",
                "is not a valid address",
            ),
            ("peers = { x = \"db2:7400\" }", "line 1", "`x` is not a valid node id"),
            ("[peers]\n2 = \"db2\"", "line 2", "is not a valid address"),
            ("profile = \"moon\"", "line 1", "unknown variant `moon`"),
            ("http_origins = ['*']", "line 1", "is not an origin"),
            ("deadline_ms = 0", "line 1", "nonzero"),
            ("tick = 5", "line 1", "expected a string"),
            ("\ntick = \"5\"", "line 2", "time unit needed"),
            ("tick = \"5parsec\"", "line 1", "unknown time unit \"parsec\""),
            ("tick = \"99999999999999999999s\"", "line 1", "too large"),
        ] {
            let told = settings(text, Flags::default()).unwrap_err();
            assert!(told.contains(line) && told.contains(what), "{text}: {told}");
        }
    }

    #[test]
    fn what_is_printed_is_a_file_that_says_the_same() {
        let text = "folder = '/var/lib/\"p\"'\ncredentials = '/etc/p'\nlisten = '[::1]:7401'\nadvertise = 'db1:7401'\n\
                    peers = { 2 = 'db2:7400', 3 = '10.0.0.3:7400' }\nmembers = [1, 2, 3]\nprofile = 'wan'\ntick = '2ms'\nidle_tick = '50ms'\n\
                    suspect_after = '1500ms'\nclock_offset_max = '1s'\ndeadline_ms = 5\nmemory = '1536MiB'\ncache_mb = 64\nevaluation_threads = 3\nhttp = '127.0.0.1:7480'\nhttps = '127.0.0.1:7443'\nhttp_tokens = '/etc/t'\nhttp_open = true\nhttp_unencrypted = true\nhttp_origins = ['https://a.example', 'http://[::1]:3000']\nlog = 'json'\nlog_level = 'off'\n";
        let printed = settings(text, Flags::default()).unwrap().file();
        let again = settings(&printed, Flags::default()).unwrap();
        assert_eq!(again.file(), printed);
        assert!(
            printed.contains("deadline_ms = 5") && printed.contains("PLIMSOLL_DEADLINE_MS"),
            "{printed}"
        );
        for (key, ..) in KEYS {
            assert!(again.value(key).is_some(), "{key} is lost in {printed}");
        }
        let nothing = settings("", Flags::default()).unwrap().file();
        assert!(
            nothing.contains("# folder =\n") && nothing.contains("profile = \"lan\""),
            "{nothing}"
        );
    }

    #[test]
    fn time_constants_are_those_of_the_profile_but_for_what_is_said() {
        let place = "listen = '127.0.0.1:0'\nfolder = 'x'\ncredentials = 'y'\nprofile = 'wan'\n";
        let complete = |text: &str| {
            settings(&format!("{place}{text}"), Flags::default())
                .unwrap()
                .complete()
        };
        let changed = Profile {
            active_tick: Duration::from_millis(2),
            clock_offset_max: Duration::from_millis(100),
            ..Profile::wan()
        };
        assert_eq!(complete("").unwrap().profile, Profile::wan());
        assert_eq!(
            complete("tick = '2ms'\nclock_offset_max = '100ms'").unwrap().profile,
            changed
        );
        for (text, us) in [
            ("1500us", 1_500),
            ("5ms", 5_000),
            ("1.5s", 1_500_000),
            ("2min", 120_000_000),
        ] {
            let profile = complete(&format!("clock_offset_max = '{text}'")).unwrap().profile;
            assert_eq!(profile.clock_offset_max, Duration::from_micros(us), "{text}");
        }
        let told = complete("tick = '0ms'").unwrap_err().to_string();
        assert!(told.contains("the tick is") && told.contains("see `tick`"), "{told}");
    }

    #[test]
    fn a_folder_of_the_command_line_is_printed_so_that_the_file_may_lie_anywhere() {
        let flags = Flags {
            folder: Some("data".into()),
            ..Flags::default()
        };
        let printed = settings("", flags).unwrap().file();
        let again = settings(&printed, Flags::default()).unwrap();
        assert_eq!(again.file(), printed);
        assert_eq!(again.folder, std::path::absolute("data").ok());
    }

    #[test]
    fn data_over_http_takes_tokens_unless_it_is_opened_on_a_loopback_address() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        fs::write(&path, "writer 0123456789abcdef").unwrap();
        let access = |http: &str, tokens: Option<&Path>, http_open| {
            let flags = Flags {
                http_open,
                http: Some(http.parse().unwrap()),
                http_tokens: tokens.map(Path::to_owned),
                ..Flags::default()
            };
            let settings = settings("", flags).unwrap();
            let mut ends = settings.http(settings.tokens().unwrap().as_ref());
            ends.pop().expect("it was given").access
        };
        assert!(matches!(access("127.0.0.1:0", None, None), Access::Closed));
        assert!(matches!(access("127.0.0.1:0", None, Some(true)), Access::Machine));
        assert!(matches!(access("10.0.0.1:80", None, Some(true)), Access::Closed));
        for http in ["127.0.0.1:0", "10.0.0.1:80"] {
            assert!(matches!(access(http, Some(&path), Some(true)), Access::Tokens(_)));
        }
        fs::write(&path, "\nadmin").unwrap();
        let flags = Flags {
            http_tokens: Some(path),
            ..Flags::default()
        };
        let told = settings("", flags).unwrap().tokens().unwrap_err().to_string();
        assert!(told.contains("tokens: line 2: expected a role"), "{told}");
    }

    #[test]
    fn what_must_be_said_is_asked_for() {
        let told = |text: &str| {
            let settings = settings(text, Flags::default()).unwrap();
            settings.complete().unwrap_err().to_string()
        };
        assert!(told("").contains("set `advertise`"));
        assert!(told("listen = '127.0.0.1:0'").contains("folder is not set"));
        assert!(told("listen = '127.0.0.1:0'\nfolder = 'x'").contains("credentials is not set"));
    }
}
