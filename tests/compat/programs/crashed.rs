//! A cluster whose nodes are killed under load, one after another, so that each log ends
//! elsewhere. It compiles against every release from 0.1.0 on.
//!
//! `crashed write DIR SHAPE` leaves their data directories and the clients' answers in `DIR`. The
//! shape is `plain`, `groups`, or `regrouped`. `crashed check DIR` starts those nodes, and checks
//! that every acknowledged call has kept its outcome and that the cluster serves.
//!
//! On another machine a kill counts as a power cut, after which the end of the log waits for the
//! build that wrote it. So the nodes stand in for the build in `DIR/build`, if there is that file.

mod answers;
#[path = "../../shape/ports.rs"]
mod ports;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

#[cfg(not(level_2))]
use plimsoll::Stage;
#[cfg(level_2)]
use plimsoll::client::staged::Stage;
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Authority, Caller, Credentials};
use plimsoll::prelude::*;
use plimsoll::thunk::{Increment, Registry};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::answers::{Answers, Call, Done, Lacks, answer};

const DEADLINE: Duration = Duration::from_secs(90);
const ACCOUNT_COUNT: u64 = 8;
const OPENING_BALANCE: i64 = 1_000;
/// Open calls with numbers from here on also write a `Member`, which 0.1.0 could not register.
const FIRST_MEMBER: u64 = 10_000;
/// Calls with numbers from here on also write `LATE`.
const FIRST_LATE: u64 = 20_000;
/// The number of the first call after the archive is opened.
const FIRST_NEW: u64 = 30_000;

/// With groups, even and odd accounts lie in different ones.
const ACCOUNTS: [Table<u64, i64>; 2] = [Table::new("even-accounts"), Table::new("odd-accounts")];
/// The output of each call of a thunk, once for each time that it took effect.
const RECEIPTS: Table<u64, Vec<String>> = Table::new("receipts");
/// In a regrouped cluster, a late rule places it.
const LATE: Table<u64, u64> = Table::new("late");

#[cfg(not(level_2))]
#[derive(Serialize, Deserialize, Row)]
#[row(table = "members", key = number)]
struct Member {
    number: u64,
    #[row(unique)]
    name: String,
    #[row(index)]
    balance: i64,
}

fn accounts(account: u64) -> Table<u64, i64> {
    ACCOUNTS[account as usize % 2]
}

fn balance(tx: &mut Evaluation<'_>, account: u64) -> Result<i64, Abort> {
    Ok(accounts(account).get(tx, account)?.unwrap_or(OPENING_BALANCE))
}

/// The receipt depends on the timestamp and on all earlier calls, so it shows any change of order.
fn shift(tx: &mut Evaluation<'_>, number: u64, from: u64, to: u64, amount: i64) -> Result<String, Abort> {
    let left = balance(tx, from)? - amount;
    if left < 0 {
        return Err(Abort::because(&Lacks(-left)));
    }
    accounts(from).put(tx, from, &left)?;
    let raised = balance(tx, to)? + amount;
    accounts(to).put(tx, to, &raised)?;
    if number >= FIRST_LATE {
        LATE.put(tx, number, &from)?;
    }
    let receipt = format!("{left}/{raised}/{}", tx.now().hlc.bits());
    let mut receipts = RECEIPTS.get(tx, number)?.unwrap_or_default();
    receipts.push(receipt.clone());
    RECEIPTS.put(tx, number, &receipts)?;
    Ok(receipt)
}

#[thunk(
    name = "crashed.declared",
    writes(accounts(from).key(from), accounts(to).key(to), RECEIPTS.key(number), LATE.key(number))
)]
fn declared(tx: &mut Evaluation<'_>, number: u64, from: u64, to: u64, amount: i64) -> Result<String, Abort> {
    shift(tx, number, from, to, amount)
}

/// The payee depends on a balance, so the keys cannot be declared.
#[thunk(name = "crashed.open")]
fn open(tx: &mut Evaluation<'_>, number: u64, from: u64) -> Result<String, Abort> {
    let held = balance(tx, from)?;
    #[cfg(not(level_2))]
    if number >= FIRST_MEMBER {
        let name = format!("member {number}");
        Member {
            number,
            name,
            balance: held,
        }
        .save(tx)?;
    }
    shift(tx, number, from, held as u64 % ACCOUNT_COUNT, 1)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Declared,
    Refused,
    Open,
    BuiltIn,
    Staged,
}

impl Kind {
    /// Most calls declare keys in two groups.
    fn of(number: u64) -> Self {
        match number % 9 {
            0 => Self::Refused,
            2 => Self::Open,
            4 => Self::BuiltIn,
            6 => Self::Staged,
            _ => Self::Declared,
        }
    }
}

async fn submit(db: &Plimsoll, number: u64, id: TransactionId) -> Done<String> {
    let (from, to) = (number % ACCOUNT_COUNT, (number + 3) % ACCOUNT_COUNT);
    Ok(match Kind::of(number) {
        Kind::Declared => answer(
            db.submit_as(id, &declared(number, from, to, 1 + number as i64 % 5))
                .await,
        )?,
        Kind::Refused => answer(db.submit_as(id, &declared(number, from, to, 1_000_000)).await)?,
        Kind::Open => answer(db.submit_as(id, &open(number, from)).await)?,
        Kind::BuiltIn => {
            let key = "visits".into();
            answer(db.submit_as(id, &Increment { key, amount: 1 }).await)?
        }
        Kind::Staged => {
            let staged = db.staged_as(id, Default::default(), move |stage: Stage| async move {
                let held = stage.row(accounts(from), from).await?.unwrap_or(OPENING_BALANCE);
                Ok(declared(number, from, to, held % 3))
            });
            answer(Ok(staged.await?.committed))?
        }
    })
}

fn registry() -> Done<Registry> {
    let mut registry = Registry::with_builtins();
    registry.register::<Declared>()?;
    registry.register::<Open>()?;
    #[cfg(not(level_2))]
    registry.table(Member::TABLE)?;
    // Earlier releases have written these tables without registering them.
    #[cfg(not(any(level_2, level_3, level_4, level_5, level_6)))]
    for table in [ACCOUNTS[0].into(), ACCOUNTS[1].into(), RECEIPTS.into(), plimsoll::table::Definition::from(LATE)] {
        registry.table(table)?;
    }
    Ok(registry)
}

/// Where the nodes are. Its credentials are made anew for each run.
struct Site {
    directory: PathBuf,
    authority: Authority,
    addresses: Vec<String>,
}

impl Site {
    fn new(directory: &Path, nodes: u32) -> Done<Self> {
        Ok(Self {
            directory: directory.to_owned(),
            authority: Authority::new(ClusterId::new(7), None)?,
            addresses: (0..nodes).map(|_| ports::reserve().to_string()).collect(),
        })
    }

    /// The certificate, the key, and the certificate of the authority.
    fn issue(&self, caller: Caller) -> Done<[String; 3]> {
        let issued = self.authority.issue(&caller, None)?;
        Ok([issued.certificate, issued.key, self.authority.certificate().to_owned()])
    }

    fn nodes(&self) -> RangeInclusive<u32> {
        1..=self.addresses.len() as u32
    }

    fn folders(&self, prefix: &str) -> Vec<(u32, PathBuf)> {
        let folder = |node| (node, self.directory.join(format!("{prefix}-{node}")));
        self.nodes().map(folder).collect()
    }

    fn spawn_nodes(&self) -> Done<Vec<Process>> {
        let mut processes = Vec::new();
        for node in self.nodes() {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg("node").arg(&self.directory).arg(node.to_string());
            let mut process = Process(command.args(&self.addresses).stdin(Stdio::piped()).spawn()?);
            let pems = self.issue(Caller::Node(NodeId::new(node)))?;
            process.0.stdin.take().unwrap().write_all(pems.join("\0").as_bytes())?;
            processes.push(process);
        }
        Ok(processes)
    }

    /// A client that asks this node first, once the cluster serves.
    async fn connect(&self, first: u32) -> Done<Plimsoll> {
        let [certificate, key, authority] = self.issue(Caller::Admin("ann".parse()?))?;
        let mut builder = Plimsoll::remote(Credentials::from_pem(&certificate, &key, &authority)?);
        let mut nodes = Vec::from_iter(self.nodes().zip(&self.addresses));
        nodes.rotate_left(first as usize - 1);
        for (node, address) in nodes {
            builder = builder.node(node, address.parse()?);
        }
        let builder = builder.registry(registry()?).deadline(DEADLINE);
        let db = builder.connect_lazily().open().await?;
        let began = Instant::now();
        // Earlier releases fail at once while no node listens.
        while let Err(error) = db.get("ready").await {
            assert!(began.elapsed() < DEADLINE, "{error}");
            sleep(Duration::from_millis(200)).await;
        }
        Ok(db)
    }
}

/// A node that is killed when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

async fn open_node(directory: &Path, own: u32, addresses: &[String], pems: &[String]) -> Done<Plimsoll> {
    let mut builder = Plimsoll::node(Credentials::from_pem(&pems[0], &pems[1], &pems[2])?);
    for (node, address) in (1..).zip(addresses) {
        builder = if node == own {
            builder.listen(address.parse()?)
        } else {
            builder.peer(node, address.parse()?)
        };
    }
    #[cfg(not(any(level_2, level_3)))]
    if let Ok(build) = fs::read_to_string(directory.join("build")) {
        builder = builder.stand_in(build);
    }
    let builder = builder.folder(directory.join(format!("node-{own}")));
    Ok(builder.registry(registry()?).deadline(DEADLINE).open().await?)
}

/// Serves until it is killed. The credentials come on the standard input.
async fn serve(directory: &Path, own: u32, addresses: &[String]) -> Done {
    let mut input = String::new();
    std::io::stdin().read_to_string(&mut input)?;
    let pems = Vec::from_iter(input.split('\0').map(String::from));
    let _node = open_node(directory, own, addresses, &pems).await?;
    std::future::pending().await
}

/// What the callers share.
struct Load {
    answers: Answers,
    next_number: AtomicU64,
    acknowledged: AtomicU64,
    pause_ms: AtomicU64,
}

impl Load {
    /// Starts callers, which end when the set is dropped.
    async fn start(self: &Arc<Self>, site: &Site) -> Done<JoinSet<()>> {
        let mut callers = JoinSet::new();
        for node in 1..=3 {
            let db = site.connect(node).await?;
            #[cfg(not(level_2))]
            while db.table_ready("members").await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
            for _ in 0..4 {
                callers.spawn(Arc::clone(self).call(db.clone()));
            }
        }
        Ok(callers)
    }

    async fn call(self: Arc<Self>, db: Plimsoll) {
        loop {
            let (number, id) = (self.next_number.fetch_add(1, Relaxed), Plimsoll::new_id());
            self.answers.begin(number, id);
            if let Ok(answer) = submit(&db, number, id).await {
                self.answers.acknowledge(number, id, &answer);
                self.acknowledged.fetch_add(1, Relaxed);
            }
            sleep(Duration::from_millis(self.pause_ms.load(Relaxed))).await;
        }
    }

    /// Lets each caller pause so long between calls, until so many more are acknowledged.
    async fn run(&self, calls: u64, pause_ms: u64) {
        self.pause_ms.store(pause_ms, Relaxed);
        let goal = self.acknowledged.load(Relaxed) + calls;
        while self.acknowledged.load(Relaxed) < goal {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

async fn write(directory: &Path, shape: &str) -> Done {
    fs::create_dir_all(directory)?;
    let site = Site::new(directory, 3)?;
    match shape {
        #[cfg(not(level_2))]
        "groups" => Plimsoll::cluster()
            .groups(2)
            .place([ACCOUNTS[0].in_group(1), ACCOUNTS[1].in_group(2)])
            .begin(site.folders("node"))?,
        _ => Plimsoll::begin(site.folders("node"))?,
    }
    let load = Arc::new(Load {
        answers: Answers::create(directory)?,
        next_number: AtomicU64::new(if cfg!(level_2) { 0 } else { FIRST_MEMBER }),
        acknowledged: AtomicU64::new(0),
        pause_ms: AtomicU64::new(800),
    });
    #[cfg(level_6)]
    let site = if shape == "regrouped" {
        regroup(&site, &load).await?
    } else {
        site
    };
    let mut nodes = site.spawn_nodes()?;
    #[cfg(level_6)]
    if shape == "regrouped" {
        let db = site.connect(1).await?;
        while db.place(vec![LATE.in_group(3)]).await.is_err() {
            sleep(Duration::from_millis(500)).await;
        }
        load.next_number.store(FIRST_LATE, Relaxed);
    }
    let mut callers = load.start(&site).await?;
    // This takes longer than the time between two flushes.
    load.run(100, 800).await;
    #[cfg(any(level_4, level_5, level_6))]
    note_build(&site).await?;
    load.run(100, 0).await;
    // The last node lacks acknowledged calls, and the first has records that no other node has.
    drop(nodes.pop());
    load.run(100, 0).await;
    if shape == "regrouped" {
        // So many callers at one node make the accounts hot, and their calls links of a chain.
        let db = site.connect(1).await?;
        for _ in 0..48 {
            callers.spawn(Arc::clone(&load).call(db.clone()));
        }
        load.run(120, 0).await;
    }
    nodes.truncate(1);
    sleep(Duration::from_millis(100)).await;
    drop(nodes);
    callers.shutdown().await;
    answers::note_clock(directory)
}

/// Waits until a build is active, and writes its id to the file `build`.
#[cfg(any(level_4, level_5, level_6))]
async fn note_build(site: &Site) -> Done {
    let db = site.connect(1).await?;
    loop {
        let builds = db.builds_of(site.nodes().map(NodeId::new)).await;
        if let Some(build) = builds.into_values().find_map(|status| status.active) {
            return Ok(fs::write(site.directory.join("build"), build)?);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// Runs the cluster without groups, and rebuilds it with three groups on six nodes.
#[cfg(level_6)]
async fn regroup(site: &Site, load: &Arc<Load>) -> Done<Site> {
    let nodes = site.spawn_nodes()?;
    let mut callers = load.start(site).await?;
    load.run(100, 0).await;
    callers.shutdown().await;
    sleep(Duration::from_secs(1)).await;
    drop(nodes);
    let sources = Vec::from_iter(site.folders("source").into_iter().map(|(_, folder)| folder));
    for ((_, folder), source) in site.folders("node").iter().zip(&sources) {
        fs::rename(folder, source)?;
    }
    let larger = Site::new(&site.directory, 6)?;
    Plimsoll::rebuild(&sources)
        .registry(registry()?)
        .groups(3)
        .place([ACCOUNTS[0].in_group(1), ACCOUNTS[1].in_group(2)])
        .into_nodes(larger.folders("node"))?;
    sources.iter().try_for_each(fs::remove_dir_all)?;
    Ok(larger)
}

fn all(range: KeyRange) -> Scan {
    Scan::forward(range, 100_000)
}

/// Checks that the rows agree with the answers and with each other. A call without an answer may
/// have taken effect, but only once.
async fn check_rows(db: &Plimsoll, calls: &BTreeMap<u64, Call>) -> Done {
    let snapshot = db.snapshot(ReadMode::Strict).await?;
    let at = ReadMode::At(snapshot.at());
    let receipts = BTreeMap::from_iter(db.rows(at, RECEIPTS, all(RECEIPTS.all())).await?);
    assert!(
        receipts
            .iter()
            .all(|(number, own)| calls.contains_key(number) && own.len() == 1)
    );
    for (&number, call) in calls {
        let Some(answer) = &call.answer else { continue };
        match (Kind::of(number), receipts.get(&number)) {
            (Kind::BuiltIn, None) => {}
            (_, None) => assert!(answer.contains(" aborted "), "call {number} is lost: {answer}"),
            (_, Some(own)) => assert!(
                answer.ends_with(&format!(" committed {:?}", own[0])),
                "{answer}: {own:?}"
            ),
        }
    }

    let mut total = 0;
    for account in 0..ACCOUNT_COUNT {
        total += db.row(at, accounts(account), account).await?.unwrap_or(OPENING_BALANCE);
    }
    assert_eq!(total, ACCOUNT_COUNT as i64 * OPENING_BALANCE);
    let late = db.rows(at, LATE, all(LATE.all())).await?;
    assert!(
        late.iter()
            .map(|row| &row.0)
            .eq(receipts.range(FIRST_LATE..).map(|row| row.0))
    );
    Ok(())
}

/// Submits these calls, a few at a time, and compares the answers with those that they have had.
async fn submit_all(handles: &[Plimsoll], calls: &mut BTreeMap<u64, Call>, numbers: Vec<u64>) -> Done {
    for batch in numbers.chunks(16) {
        let mut running = JoinSet::new();
        for &number in batch {
            let (db, id) = (handles[number as usize % handles.len()].clone(), calls[&number].id);
            running.spawn(async move { (number, submit(&db, number, id).await) });
        }
        while let Some(joined) = running.join_next().await {
            let (number, result) = joined?;
            let answer = result.map_err(|error| format!("call {number}, {:?}: {error}", Kind::of(number)))?;
            let first = calls.get_mut(&number).unwrap().answer.get_or_insert(answer.clone());
            assert_eq!(*first, answer, "call {number}, {:?}", Kind::of(number));
        }
    }
    Ok(())
}

async fn check(directory: &Path) -> Done {
    let nodes = (1..)
        .take_while(|node| directory.join(format!("node-{node}")).exists())
        .count();
    let site = Site::new(directory, nodes as u32)?;
    let mut calls = answers::calls(directory)?;
    let acknowledged = calls.values().filter(|call| call.answer.is_some()).count();
    assert!(acknowledged >= 300 && acknowledged < calls.len());

    let mut opening = JoinSet::new();
    for node in site.nodes() {
        let pems = site.issue(Caller::Node(NodeId::new(node)))?;
        let (directory, addresses) = (site.directory.clone(), site.addresses.clone());
        opening.spawn(async move { open_node(&directory, node, &addresses, &pems).await });
    }
    let mut handles = Vec::new();
    while let Some(node) = opening.join_next().await {
        handles.push(node??);
    }
    // Before any retry, which would otherwise make up for a lost call.
    for node in &handles {
        check_rows(node, &calls).await?;
    }

    handles.push(site.connect(3).await?);
    // A staged call would run its stages again, and so is checked only by its receipt.
    let retried = calls.keys().copied().filter(|number| Kind::of(*number) != Kind::Staged);
    let retried = retried.collect();
    submit_all(&handles, &mut calls, retried).await?;

    let new = Vec::from_iter(FIRST_NEW..FIRST_NEW + 36);
    for &number in &new {
        let id = Plimsoll::new_id();
        calls.insert(number, Call { id, answer: None });
    }
    submit_all(&handles, &mut calls, new).await?;
    for db in &handles {
        check_rows(db, &calls).await?;
    }

    let db = &handles[0];
    let visits = calls
        .keys()
        .filter(|number| Kind::of(**number) == Kind::BuiltIn)
        .count();
    let key = "visits".into();
    assert_eq!(db.submit(&Increment { key, amount: 0 }).await?.output, visits as i64);
    #[cfg(not(level_2))]
    {
        db.table_ready("members").await?;
        let checked = db.check_indexes("members").await?;
        assert!(checked.rows > 0 && checked.entries == 2 * checked.rows && checked.faults == 0);
    }
    let replicas = handles[nodes].replicas().await;
    assert!(replicas.len() == nodes && replicas.iter().all(|replica| replica.divergence.is_none()));
    println!("{acknowledged} acknowledged calls have kept their outcomes");
    Ok(())
}

#[tokio::main]
async fn main() -> Done {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &arguments[..] {
        [task, directory, shape] if task == "write" => write(directory.as_ref(), shape).await,
        [task, directory] if task == "check" => check(directory.as_ref()).await,
        [task, directory, own, addresses @ ..] if task == "node" => {
            serve(directory.as_ref(), own.parse()?, addresses).await
        }
        _ => Err("usage: crashed write DIR SHAPE, or crashed check DIR".into()),
    }
}
