//! `serve --http` and `--https`: real processes and their certificates. The clients have their own
//! suite in `clients/tests`.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use crate::support::{Cluster, PATIENCE, plimsoll, refused, succeeded};
use reqwest::{Certificate, Client};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

/// Where a node answers HTTP, as it said.
pub(crate) fn http(cluster: &Cluster, node: u32) -> String {
    let log = cluster.log(node);
    let said = log.split("it answers ").nth(1).expect("it says so when it serves");
    said.lines().next().unwrap().to_owned()
}

/// Gives a node's certificate these hosts.
fn name_hosts(cluster: &Cluster, node: u32, hosts: &[&str]) {
    let (folder, authority) = (
        cluster.credentials(&format!("node-{node}")),
        cluster.credentials("authority"),
    );
    let (folder, authority) = (folder.to_str().unwrap(), authority.to_str().unwrap());
    let mut arguments = vec!["certs", "renew", folder, "--authority", authority];
    arguments.extend(hosts.iter().flat_map(|host| ["--host", host]));
    succeeded(&plimsoll(&arguments));
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_reloads_the_tokens_unless_their_file_is_unusable() {
    let (mut cluster, [old, new]) = (Cluster::new(1), ["0123456789abcdef", "fedcba9876543210"]);
    let file = cluster.folder().join("tokens");
    fs::write(&file, format!("reader {old}")).unwrap();
    let settings = format!("http = '127.0.0.1:0'\nhttp_tokens = '{}'\n", file.display());
    cluster.start_with(1, &[1], &settings, "it answers http://").await;
    let (client, url) = (Client::new(), format!("{}/v1/thunks", http(&cluster, 1)));
    let status = async |token| client.get(&url).bearer_auth(token).send().await.unwrap().status();
    for (text, logged, statuses) in [
        ("reader short".to_owned(), "cannot reload the HTTP tokens", [200, 401]),
        (format!("reader {new}"), "reloaded the HTTP tokens", [401, 200]),
        ("# nobody".to_owned(), "has no HTTP tokens", [401, 401]),
    ] {
        fs::write(&file, text).unwrap();
        cluster.signal(1, Signal::HUP);
        let reloaded = async {
            while !cluster.log(1).contains(logged) || [status(old).await, status(new).await] != statuses {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(PATIENCE, reloaded).await.expect(logged);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn https_shows_a_certificate_that_names_the_host_and_a_renewed_one_at_once() {
    let mut cluster = Cluster::new(1);
    let settings = "https = \"127.0.0.1:0\"\n";
    let config = cluster.folder().join("no-host.toml");
    fs::write(
        &config,
        format!("folder = \"data-1\"\ncredentials = \"credentials/node-1\"\nlisten = \"127.0.0.1:0\"\n{settings}"),
    )
    .unwrap();
    let told = refused(&plimsoll(&["serve", "--config", config.to_str().unwrap()]), 1);
    assert!(
        told.contains("certs renew") && told.contains("--host NAME"),
        "it says what to do: {told}"
    );

    name_hosts(&cluster, 1, &["db1.example.org", "::1"]);
    cluster.start_with(1, &[1], settings, "it answers https://").await;
    let address: SocketAddr = http(&cluster, 1).strip_prefix("https://").unwrap().parse().unwrap();
    let authority = fs::read(cluster.credentials("client").join("authority.pem")).unwrap();
    let answers = async |host: &str| {
        // A connection of its own for each request, and with it a handshake.
        let client = Client::builder()
            .tls_certs_only([Certificate::from_pem(&authority).unwrap()])
            .resolve(host, address)
            .build()
            .unwrap();
        let answer = client.get(format!("https://{host}:{}/livez", address.port()));
        answer.send().await.is_ok_and(|answer| answer.status().is_success())
    };
    assert!(answers("db1.example.org").await);
    assert!(!answers("db2.example.org").await, "the certificate does not name it");

    name_hosts(&cluster, 1, &["db2.example.org"]);
    cluster.signal(1, Signal::HUP);
    let renewed = async {
        while !answers("db2.example.org").await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, renewed).await.expect("the new certificate is shown");
    assert!(!answers("db1.example.org").await);
}

/// Waits until node 1 has logged this so many times.
async fn logged(cluster: &Cluster, text: &str, times: usize) {
    let found = async {
        while cluster.log(1).matches(text).count() < times {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = timeout(PATIENCE, found).await;
    assert!(waited.is_ok(), "no {text:?} in {}", cluster.log(1));
}

async fn status_with(cluster: &Cluster, token: &str) -> u16 {
    let request = Client::new().get(format!("{}/v1/thunks", http(cluster, 1)));
    request.bearer_auth(token).send().await.unwrap().status().as_u16()
}

/// Makes `path` a pipe that gives this text once, as `<(command)` does. Keep the result open.
#[cfg(target_os = "linux")]
fn pipe_at(path: &std::path::Path, text: &str) -> std::io::PipeReader {
    use std::io::Write;
    use std::os::fd::AsRawFd;
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(text.as_bytes()).unwrap();
    let pipe = format!("/proc/{}/fd/{}", std::process::id(), reader.as_raw_fd());
    std::os::unix::fs::symlink(pipe, path).unwrap();
    reader
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn sighup_keeps_the_tokens_and_revocations_that_came_through_pipes() {
    const TOKEN: &str = "0123456789abcdef";
    let mut cluster = Cluster::new(1);
    let _tokens = pipe_at(&cluster.folder().join("tokens"), &format!("reader {TOKEN}"));
    let _revoked = pipe_at(&cluster.credentials("node-1").join("revoked.txt"), "0a1b2c3d\n");
    let settings = "http = '127.0.0.1:0'\nhttp_tokens = 'tokens'";
    cluster.start_with(1, &[1], settings, "it answers http://").await;
    cluster.signal(1, Signal::HUP);
    logged(&cluster, "cannot reload the HTTP tokens", 1).await;
    logged(&cluster, "revoked.txt: it is a pipe that gave nothing", 1).await;
    assert_eq!(status_with(&cluster, TOKEN).await, 200);
    assert!(!cluster.log(1).contains("reloaded the"), "{}", cluster.log(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_without_tokens_and_serves_while_their_named_pipe_has_no_writer() {
    let (mut cluster, [first, second]) = (Cluster::new(1), ["0123456789abcdef", "fedcba9876543210"]);
    let file = cluster.folder().join("tokens");
    fs::write(&file, "# nobody").unwrap();
    let settings = "http = '127.0.0.1:0'\nhttp_tokens = 'tokens'";
    cluster.start_with(1, &[1], settings, "it answers http://").await;
    logged(&cluster, "has no HTTP tokens", 1).await;
    assert_eq!(status_with(&cluster, first).await, 401);

    fs::remove_file(&file).unwrap();
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&file)
            .status()
            .unwrap()
            .success()
    );
    cluster.signal(1, Signal::HUP);
    fs::write(&file, format!("reader {first}")).unwrap();
    logged(&cluster, "reloaded the HTTP tokens", 1).await;

    cluster.signal(1, Signal::HUP);
    logged(&cluster, "reloaded the credentials", 2).await;
    assert_eq!(timeout(PATIENCE, status_with(&cluster, first)).await, Ok(200));
    let regular = cluster.folder().join("tokens.new");
    fs::write(&regular, format!("reader {second}")).unwrap();
    fs::rename(regular, file).unwrap();
    logged(&cluster, "reloaded the HTTP tokens", 2).await;
    assert_eq!(status_with(&cluster, second).await, 200);
    cluster.signal(1, Signal::TERM);
    assert!(cluster.ended(1).await.success());
}

#[test]
fn tokens_cross_a_network_unencrypted_only_if_that_is_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let tokens = folder.path().join("tokens");
    fs::write(&tokens, "reader 0123456789abcdef").unwrap();
    // Without a data directory the command ends before it listens anywhere.
    let told = |flags: &[&str]| {
        let serve = [
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--http-tokens",
            tokens.to_str().unwrap(),
        ];
        refused(&plimsoll(&[&serve[..], flags].concat()), 2)
    };
    assert!(told(&["--http", "0.0.0.0:0"]).contains("--http-unencrypted"));
    for flags in [
        &["--http", "0.0.0.0:0", "--http-unencrypted"][..],
        &["--http", "127.0.0.1:0"],
        &["--https", "0.0.0.0:0"],
    ] {
        assert!(told(flags).contains("folder is not set"), "{flags:?}");
    }
}
