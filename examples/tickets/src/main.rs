//! Runs the shop with an embedded database, as a node of a cluster, or as a client of that cluster.

mod web;

use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use plimsoll::Plimsoll;
use plimsoll::net::{Credentials, CredentialsFiles};
use tickets::{Charge, Provider, check_out, give, registry, reserve};
use tokio::net::TcpListener;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A ticket shop. Without a command, it serves its page from an embedded database.
#[derive(Parser)]
struct Arguments {
    /// Where to serve the page.
    #[arg(long, global = true, default_value = "127.0.0.1:3000")]
    listen: SocketAddr,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run one of the three nodes of the cluster.
    Node {
        #[arg(value_parser = clap::value_parser!(u16).range(1..=3))]
        number: u16,
        /// Where to serve the node's status page and metrics.
        #[arg(long)]
        status: Option<SocketAddr>,
    },
    /// Serve the page from the cluster.
    Web,
    /// Hold and buy a seat in the cluster.
    Buy { seat: u32, customer: String },
    /// Pass a ticket in the cluster on.
    Give { seat: u32, customer: String },
    /// Try this release on the cluster's latest calls.
    Try,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: Arguments) -> Result<()> {
    let terminated = terminated()?;
    let database = match arguments.command {
        None => open_embedded().await?,
        Some(Command::Node { number, .. }) => open_node(number).await?,
        Some(Command::Try) => connect("admin").await?,
        Some(_) => connect("client").await?,
    };
    let result = tokio::select! {
        result = work(&database, arguments) => result,
        _ = tokio::signal::ctrl_c() => Ok(()),
        _ = terminated => Ok(()),
    };
    database.shutdown().await;
    result
}

/// Waits for SIGTERM, with which service managers stop a program.
#[cfg(unix)]
fn terminated() -> Result<impl Future> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut signals = signal(SignalKind::terminate())?;
    Ok(async move { signals.recv().await })
}

#[cfg(not(unix))]
fn terminated() -> Result<impl Future> {
    Ok(std::future::pending::<()>())
}

async fn work(database: &Plimsoll, arguments: Arguments) -> Result<()> {
    match arguments.command {
        None | Some(Command::Web) => {
            let listener = TcpListener::bind(arguments.listen).await?;
            println!("the shop is at http://{}", listener.local_addr()?);
            // In a task of its own, which outlives a signal, so that the shutdown lets its charges finish.
            let worker = tokio::spawn(database.worker(Provider::default()).action::<Charge>().run());
            tokio::select! {
                served = axum::serve(listener, web::router(database.clone())) => served?,
                worked = worker => worked??,
            }
        }
        Some(Command::Node {
            status: Some(address), ..
        }) => {
            let router = plimsoll_http::router(database.clone(), plimsoll_http::Access::Closed);
            plimsoll_http::serve(TcpListener::bind(address).await?, router).await?;
        }
        Some(Command::Node { .. }) => std::future::pending().await,
        Some(Command::Buy { seat, customer }) => {
            database.submit(&reserve(seat, &customer)).await?;
            let stages = |stage| check_out(stage, seat, customer.clone(), String::new());
            let cents = database.staged(stages).await?.committed.output;
            println!("seat {seat} is sold for {cents} cents");
        }
        Some(Command::Give { seat, customer }) => {
            database.submit(&give(seat, customer)).await?;
        }
        Some(Command::Try) => {
            for calls in database.deploy_replay(100).await? {
                println!("{calls}");
            }
        }
    }
    Ok(())
}

async fn open_embedded() -> Result<Plimsoll> {
    let builder = Plimsoll::builder().registry(registry()?).folder("tickets-data");
    Ok(builder.open().await?)
}

async fn open_node(number: u16) -> Result<Plimsoll> {
    let mut node = Plimsoll::node(credentials(&format!("node-{number}"))?)
        .registry(registry()?)
        .folder(format!("data/node-{number}"))
        .listen(address(number));
    for peer in (1..=3).filter(|peer| *peer != number) {
        node = node.peer(peer.into(), address(peer).into());
    }
    Ok(node.open().await?)
}

async fn connect(role: &str) -> Result<Plimsoll> {
    let mut client = Plimsoll::remote(credentials(role)?).registry(registry()?);
    for node in 1..=3_u16 {
        client = client.node(node.into(), address(node).into());
    }
    Ok(client.open().await?)
}

fn address(node: u16) -> SocketAddr {
    ([127, 0, 0, 1], 7410 + node).into()
}

/// Reads a directory that `plimsoll certs` has written.
fn credentials(name: &str) -> Result<Credentials> {
    let directory = Path::new("credentials").join(name);
    Ok(Credentials::read(&CredentialsFiles {
        certificate: directory.join("certificate.pem"),
        key: directory.join("key.pem"),
        authority: directory.join("authority.pem"),
    })?)
}
