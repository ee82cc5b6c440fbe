//! `watch`: one scenario, live in a browser.

use std::net::{Ipv4Addr, TcpListener};

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::watch::{Session, serve};

use super::{NOT_WRITTEN, UNUSABLE, print, say};

#[derive(clap::Args)]
pub(crate) struct WatchArguments {
    /// A scenario file, or the bare name of a bundled scenario.
    scenario: String,
    /// The random seed. The simulation is the same as that of `run` with this seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The port on 127.0.0.1 at which to serve the page. Default: any free port.
    #[arg(long)]
    port: Option<u16>,
    /// Override a key of the scenario; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Serves the page until the process is ended. Returns the exit status if it cannot.
pub(crate) fn watch(arguments: &WatchArguments) -> u8 {
    let (status, message) = match prepare(arguments) {
        Ok((session, listener)) => (
            NOT_WRITTEN,
            format!("the page cannot be served: {}", serve(session, listener)),
        ),
        Err(message) => (UNUSABLE, message),
    };
    say(message);
    status
}

fn prepare(arguments: &WatchArguments) -> Result<(Session, TcpListener), String> {
    let scenario = bundled::load(&arguments.scenario, &arguments.settings).map_err(|error| error.to_string())?;
    let session = Session::new(&arguments.scenario, &scenario, arguments.seed)?;
    let port = arguments.port.unwrap_or(0);
    let unusable = |error| format!("port {port} cannot be used: {error}; choose another with --port");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(unusable)?;
    let address = listener.local_addr().map_err(unusable)?;
    print(&format!(
        "Open http://{address}/ in a browser. Ctrl-C stops the simulation.\n"
    ))?;
    Ok((session, listener))
}
