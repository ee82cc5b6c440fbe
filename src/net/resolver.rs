//! Looks up the host names of nodes, and remembers where each last led.
//!
//! A name is looked up at each attempt to connect, because its address may change. But a name
//! server often fails together with the network, and may stay down for longer, so a lookup that
//! fails or hangs falls back on what is known. A stale address does no harm, since the certificate
//! at its end shows who is there.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::address::{Address, reachable};

/// How long a lookup may delay an attempt that has an address to fall back on. A later answer
/// serves the next attempt.
const FALLBACK_AFTER: Duration = Duration::from_millis(250);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The names that one endpoint has looked up.
pub(super) struct Resolver {
    lookup: Arc<Lookup>,
    hosts: Mutex<BTreeMap<String, watch::Sender<Host>>>,
}

#[derive(Default)]
struct Host {
    /// The result of the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed, if it did.
    failure: Option<String>,
    /// A name has one lookup at a time, so that a silent name server does not pile up threads.
    is_pending: bool,
}

/// An address to try.
#[derive(Debug)]
pub(crate) struct Resolved {
    pub(crate) address: SocketAddr,
    /// Why the name did not confirm the address, which may belong to another machine by now.
    pub(crate) doubt: Option<String>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            lookup: Arc::new(|host| Ok(host.to_socket_addrs()?.collect())),
            hosts: Mutex::default(),
        }
    }
}

impl Resolver {
    /// Returns an address that a socket at `local` can send to. Of several, each attempt gets the
    /// next. `calls_from` is the source of the node's own connection to this endpoint, which is all
    /// that a process knows that has started while the name server is down.
    pub(super) async fn resolve(
        &self,
        target: &Address,
        local: SocketAddr,
        calls_from: Option<SocketAddr>,
        attempt: usize,
    ) -> io::Result<Resolved> {
        let (found, doubt) = match target {
            Address::Socket(address) => (vec![*address], None),
            Address::Host(name) => self.addresses_of(name, calls_from).await,
        };
        let usable: Vec<SocketAddr> = found.into_iter().filter_map(|found| reachable(local, found)).collect();
        if usable.is_empty() {
            let why = doubt
                .unwrap_or_else(|| format!("{target} resolves to no address that a socket bound to {local} can reach"));
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why));
        }
        let address = usable[attempt % usable.len()];
        Ok(Resolved { address, doubt })
    }

    async fn addresses_of(&self, name: &str, calls_from: Option<SocketAddr>) -> (Vec<SocketAddr>, Option<String>) {
        let mut host = self.begin_lookup(name);
        let has_fallback = calls_from.is_some() || !host.borrow().addresses.is_empty();
        let answered = async { drop(host.wait_for(|host| !host.is_pending).await) };
        let is_late = match has_fallback {
            true => timeout(FALLBACK_AFTER, answered).await.is_err(),
            false => {
                answered.await;
                false
            }
        };
        let host = host.borrow();
        let doubt = match is_late {
            true => Some("the name server has not answered yet".to_owned()),
            false => host.failure.clone(),
        };
        let mut addresses = host.addresses.clone();
        if doubt.is_some() {
            addresses.extend(calls_from);
        }
        (addresses, doubt)
    }

    fn begin_lookup(&self, name: &str) -> watch::Receiver<Host> {
        let host = {
            let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
            hosts.entry(name.to_owned()).or_default().clone()
        };
        if host.send_if_modified(|host| !std::mem::replace(&mut host.is_pending, true)) {
            let look_up = {
                let lookup = Arc::clone(&self.lookup);
                let host = host.clone();
                let name = name.to_owned();
                move || on_answer(&host, &name, lookup(&name))
            };
            // tokio's pool would panic if it cannot start a thread, and a lookup that hangs there
            // would keep the program's runtime from ending.
            let thread = std::thread::Builder::new().name("plimsoll-lookup".to_owned());
            if let Err(error) = thread.spawn(look_up) {
                let why = format!("cannot start a thread to look up the name: {error}");
                on_answer(&host, name, Err(io::Error::other(why)));
            }
        }
        host.subscribe()
    }
}

fn on_answer(host: &watch::Sender<Host>, name: &str, answer: io::Result<Vec<SocketAddr>>) {
    if let Err(error) = &answer {
        let has_just_failed = {
            let host = host.borrow();
            host.failure.is_none() && !host.addresses.is_empty()
        };
        if has_just_failed {
            tracing::warn!(name, %error, "cannot look up a node's name; trying its last address");
        }
    }
    host.send_modify(|host| {
        host.is_pending = false;
        host.failure = answer.as_ref().err().map(ToString::to_string);
        // A name server may rotate its answers, and successive attempts would then meet the same
        // one.
        if let Ok(addresses) = answer
            && BTreeSet::from_iter(&addresses) != BTreeSet::from_iter(&host.addresses)
        {
            host.addresses = addresses;
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    type Answer = io::Result<Vec<SocketAddr>>;

    /// Each lookup takes one answer, and hangs until there is one.
    fn scripted() -> (Resolver, Sender<Answer>) {
        let (answers, asked) = channel();
        let asked = Mutex::new(asked);
        let resolver = Resolver {
            lookup: Arc::new(move |_| asked.lock().unwrap().recv().unwrap_or(Ok(Vec::new()))),
            hosts: Mutex::default(),
        };
        (resolver, answers)
    }

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    async fn resolve(resolver: &Resolver, calls_from: Option<SocketAddr>) -> io::Result<Resolved> {
        let target = Address::Host("db:1".to_owned());
        resolver.resolve(&target, at(0), calls_from, 0).await
    }

    /// Makes one lookup to its end, however long its thread takes.
    async fn answer(resolver: &Resolver, answers: &Sender<Answer>, answer: Answer) {
        let mut host = resolver.begin_lookup("db:1");
        answers.send(answer).unwrap();
        host.wait_for(|host| !host.is_pending).await.unwrap();
    }

    #[tokio::test]
    async fn attempts_reach_every_address_although_the_answers_rotate() {
        let (resolver, answers) = scripted();
        let target = Address::Host("db:1".to_owned());
        for (attempt, ports) in [[1, 2], [2, 1]].into_iter().enumerate() {
            answer(&resolver, &answers, Ok(ports.map(at).to_vec())).await;
            let resolved = resolver.resolve(&target, at(0), None, attempt).await.unwrap();
            assert_eq!(resolved.address, at(attempt as u16 + 1));
        }
    }

    #[tokio::test]
    async fn a_name_that_no_longer_resolves_leads_where_it_last_did() {
        let (resolver, answers) = scripted();
        answers.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(resolve(&resolver, None).await.unwrap_err().to_string(), "no such name");

        answers.send(Ok(vec![at(1)])).unwrap();
        let found = resolve(&resolver, None).await.unwrap();
        assert_eq!((found.address, found.doubt), (at(1), None));

        answer(&resolver, &answers, Err(io::Error::other("no such name"))).await;
        answers.send(Err(io::Error::other("no such name"))).unwrap();
        let found = resolve(&resolver, None).await.unwrap();
        assert_eq!((found.address, found.doubt.is_some()), (at(1), true));
    }

    #[tokio::test]
    async fn a_lookup_that_hangs_holds_one_thread_and_its_answer_serves_a_later_attempt() {
        let (resolver, answers) = scripted();
        answer(&resolver, &answers, Ok(vec![at(1)])).await;
        for _ in 0..2 {
            assert_eq!(resolve(&resolver, None).await.unwrap().address, at(1));
        }
        // A second thread would take the second of these answers before it is asked for.
        answer(&resolver, &answers, Ok(vec![at(2)])).await;
        answers.send(Ok(vec![at(3)])).unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(resolver.hosts.lock().unwrap()["db:1"].borrow().addresses, [at(2)]);
        let mut host = resolver.begin_lookup("db:1");
        host.wait_for(|host| !host.is_pending).await.unwrap();
        assert_eq!(resolve(&resolver, None).await.unwrap().address, at(3));
    }

    #[tokio::test]
    async fn a_node_whose_name_never_resolved_is_tried_where_it_calls_from() {
        let (resolver, _answers) = scripted();
        assert_eq!(resolve(&resolver, Some(at(7))).await.unwrap().address, at(7));
    }
}
