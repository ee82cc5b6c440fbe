//! Checks the archives of 0.2.0 for open-archives.sh, against a model of the phases that filled them.
//! `api3 read FOLDER` opens the embedded database with a newer schema.
//! `api3 check PHASE` does the like for the cluster in $PLIMSOLL_NODES; `api3 rows PHASE` only reads.
//! With API3_TOOL set, it is the command-line tool with this program's thunks and tables.
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll::net::{Address, Credentials};
use plimsoll::prelude::*;
use plimsoll::runtime::Builder;
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll::table::catalog::TABLES;
use plimsoll::table::{IndexedTable, Number, Taken};
use plimsoll::thunk::{DeleteRange, Put, Registry};
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};
use serde_json::json;

type Done<T = ()> = Result<T, Box<dyn std::error::Error>>;
const STRICT: ReadMode = ReadMode::Strict;
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Plan { Free, Paid { cents: u64 } }

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct User {
    id: u64,
    #[row(unique)]
    email: String,
    #[row(index, version = 2)]
    city: String,
    plan: Plan,
    scores: HashMap<String, f64>,
    extra: serde_json::Value,
}

#[derive(Debug, Serialize, Deserialize, Row)]
#[row(table = "sessions", key = token)]
struct Session {
    token: u64,
    #[row(expires)]
    ends: Hlc,
}

const BY_TAG: Table<(String, u64), ()> = Table::new("notes.by-tag");
const NOTES: IndexedTable<u64, Vec<String>> = Table::new("notes")
    .indexed(|id, tags: &Vec<String>, entries| tags.iter().for_each(|tag| entries.add(BY_TAG, (tag, id))))
    .declaring(&[BY_TAG.index(1)]);
const LEDGER: Table<(u32, u64), i128> = Table::new("ledger");
const COUNTS: Table<String, Number> = Table::new("counts");
const PLANNED: Table<String, JobId> = Table::new("planned");

fn user(id: u64, phase: u64) -> User {
    User {
        id,
        email: format!("{id}.{phase}@example.org"),
        city: ["Rome", "Oslo", "東京"][((id + phase) % 3) as usize].to_owned(),
        plan: if id % 2 == 0 { Plan::Free } else { Plan::Paid { cents: id << 40 } },
        scores: HashMap::from([("a".to_owned(), 0.1), ("b".to_owned(), id as f64)]),
        extra: json!({ "phase": phase, "list": [true, null, "x"] }),
    }
}

#[thunk(name = "api3.save", version = 1)]
fn save(tx: &mut Evaluation<'_>, id: u64, phase: u64) -> Result<(), Abort> {
    user(id, phase).save(tx)?;
    NOTES.put(tx, id, &vec!["all".to_owned(), format!("phase {phase}")])
}

#[thunk(name = "api3.remove", version = 1)]
fn remove(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    User::TABLE.delete(tx, id)?;
    NOTES.delete(tx, id)
}

#[thunk(name = "api3.claim", version = 1)]
fn claim(tx: &mut Evaluation<'_>, id: u64, email: String) -> Result<(), Abort> { User { email, ..user(id, 0) }.save(tx) }

/// How many users live in the city of the user with this address.
#[thunk(name = "api3.neighbours", version = 1)]
fn neighbours(tx: &mut Evaluation<'_>, email: &str) -> Result<usize, Abort> {
    let Some((_, found)) = User::TABLE.get_by(tx, User::BY_EMAIL, email)? else { return Ok(0) };
    Ok(User::TABLE.scan_by(tx, &User::BY_CITY.prefix((found.city.as_str(),)), 500, Direction::Forward)?.len())
}

/// Appends to a tenant's ledger, and returns the number of the line.
#[thunk(name = "api3.book", version = 1)]
fn book(tx: &mut Evaluation<'_>, tenant: u32, amount: i128) -> Result<u64, Abort> {
    let next = LEDGER.scan(tx, &LEDGER.prefix((tenant,)), 1, Direction::Backward)?.first().map_or(1, |((_, last), _)| last + 1);
    LEDGER.put(tx, (tenant, next), &amount)?;
    Ok(next)
}

#[thunk(name = "api3.count", version = 1)]
fn count(tx: &mut Evaluation<'_>, name: &str) -> Result<(), Abort> {
    if name == "fails" { return Err(Abort::Refused("on purpose".into())); }
    COUNTS.add(tx, name, 1)
}

/// Leaves sessions and jobs whose time comes `soon`, and others whose time does not come.
#[thunk(name = "api3.prepare", version = 1)]
fn prepare(tx: &mut Evaluation<'_>, soon: Duration) -> Result<(), Abort> {
    let now = tx.now().hlc;
    for (token, ends) in [(1, now.plus(soon)), (2, now.plus(CENTURY)), (3, Hlc::MAX)] { Session { token, ends }.save(tx)?; }
    for (name, after) in [("soon", soon), ("late", CENTURY), ("fails", soon)] {
        let job = tx.schedule(now.plus(after), &count(name))?;
        PLANNED.put(tx, name, &job)?;
    }
    tx.schedule_every("tick", soon, &count("tick")).map(drop)
}

#[thunk(name = "api3.stop", version = 1)]
fn stop(tx: &mut Evaluation<'_>, job: JobId) -> Result<bool, Abort> { tx.cancel(job) }

#[thunk(name = "api3.draw", version = 1)]
fn draw(tx: &mut Evaluation<'_>) -> Result<u32, Abort> { Ok(tx.rng().random_range(1..=6)) }

fn registry() -> Done<Registry> {
    let mut all = Registry::with_builtins();
    all.register::<Save>()?.register::<Remove>()?.register::<Claim>()?.register::<Neighbours>()?.register::<Book>()?;
    all.register::<Count>()?.register::<Prepare>()?.register::<Stop>()?.register::<Draw>()?;
    all.table(User::TABLE)?.table(Session::TABLE)?.table(NOTES)?.table(LEDGER)?.table(COUNTS)?.table(PLANNED)?;
    Ok(all)
}

macro_rules! until {
    ($holds:expr) => {{
        let began = Instant::now();
        while !$holds {
            assert!(began.elapsed() < Duration::from_secs(40), "never came true: {}", stringify!($holds));
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }};
}

fn all(range: KeyRange) -> Scan { Scan::forward(range, 10_000) }

/// The users that a phase writes, and whether it saves or removes each.
fn steps(phase: u64) -> impl Iterator<Item = (u64, bool)> { (0..24).map(move |n| ((n * 7 + phase * 11) % 60, n % 6 != phase)) }
fn amount(tenant: u32, phase: u64) -> i128 { (i128::from(tenant) << 90) - i128::from(phase) }
fn raw(phase: u64) -> Vec<(Key, Value)> {
    (0..4).map(|n| (Key::new([b"raw/", &[phase as u8, 0xfe, n][..]].concat()), Value::new(vec![n; usize::from(n) * 9_000]))).collect()
}

async fn fill(db: &Plimsoll, phase: u64) -> Done {
    db.submit(&DeleteRange { range: KeyRange::prefix("raw/".into()) }).await?;
    db.submit(&Put { entries: raw(phase) }).await?;
    for (id, is_saved) in steps(phase) {
        if is_saved { db.submit(&save(id, phase)).await?; } else { db.submit(&remove(id)).await?; }
    }
    for tenant in 0..6 { assert_eq!(db.submit(&book(tenant, amount(tenant, phase))).await?.output, phase); }
    Ok(())
}

/// Compares rows and indexes with a model of the phases up to `last`, and returns the users.
async fn rows(db: &Plimsoll, last: u64) -> Done<Vec<(u64, User)>> {
    let mut model = BTreeMap::new();
    for phase in 1..=last {
        for (id, is_saved) in steps(phase) { if is_saved { model.insert(id, phase); } else { model.remove(&id); } }
    }
    let users: Vec<_> = model.iter().map(|(id, phase)| (*id, user(*id, *phase))).collect();
    assert!(db.rows(STRICT, User::TABLE, all(User::TABLE.all())).await? == users, "the users differ");
    let ledger: Vec<_> = (0..6).flat_map(|tenant| (1..=last).map(move |phase| ((tenant, phase), amount(tenant, phase)))).collect();
    assert_eq!(db.rows(STRICT, LEDGER, all(LEDGER.all())).await?, ledger);
    assert!(db.scan(KeyRange::prefix("raw/".into()), 99).await? == raw(last), "the raw keys differ");
    for table in ["users", "notes"] {
        let state = db.table_ready(table).await?;
        assert!(state.is_settled() && state.problems.is_empty() && state.indexes.iter().all(|index| index.is_ready));
        let checked = db.check_indexes(table).await?;
        assert_eq!((checked.rows, checked.entries, checked.faults), (users.len() as u64, 2 * users.len() as u64, 0));
    }
    assert_eq!(db.row_by(STRICT, User::TABLE, User::BY_EMAIL, &users[3].1.email).await?.as_ref(), Some(&users[3]));
    let romans = db.rows_by(STRICT, User::TABLE, all(User::BY_CITY.prefix(("Rome",)))).await?;
    assert!(romans.iter().eq(users.iter().filter(|(_, user)| user.city == "Rome")));
    let tagged = db.rows_by(STRICT, NOTES, all(BY_TAG.prefix(("phase 1",)))).await?;
    assert_eq!(tagged.len(), model.values().filter(|phase| **phase == 1).count());
    assert_eq!(db.row(STRICT, TABLES, "ledger").await?.unwrap().key_type, "(u32, u64)");
    until!(db.rows(STRICT, Session::TABLE, all(Session::TABLE.all())).await?.iter().map(|row| row.0).eq([2, 3]));
    Ok(users)
}

/// Also checks the jobs, and that the database takes another phase.
async fn check(db: &Plimsoll, last: u64) -> Done {
    let users = rows(db, last).await?;
    let (email, city) = (&users[0].1.email, &users[0].1.city);
    assert_eq!(db.submit(&neighbours(email.as_str())).await?.output, users.iter().filter(|(_, user)| user.city == *city).count());
    let refused = db.submit(&claim(999, email.clone())).await.unwrap_err();
    assert_eq!(refused.reason::<Taken>().unwrap().table, "users.by-email");
    let (late, fails) = (db.row(STRICT, PLANNED, "late").await?.unwrap(), db.row(STRICT, PLANNED, "fails").await?.unwrap());
    for name in ["soon", "tick"] { until!(db.row(STRICT, COUNTS, name).await?.is_some()); }
    until!(db.row(STRICT, FAILURES, fails).await?.is_some_and(|failure| failure.error.contains("on purpose") && !failure.will_retry));
    let job = db.row(STRICT, JOBS, late).await?.unwrap();
    assert_eq!((job.name.as_str(), job.version, job.period), ("api3.count", 1, None));
    assert!(job.due > db.snapshot(STRICT).await?.at());
    for job in [late, JobId::named("tick")] { assert!(db.submit(&stop(job)).await?.output); }
    assert!(!db.submit(&stop(late)).await?.output);
    fill(db, last + 1).await?;
    rows(db, last + 1).await?;
    assert_eq!((db.row(STRICT, COUNTS, "soon").await?, db.row(STRICT, COUNTS, "late").await?), (Some(Number(1)), None));
    Ok(())
}

/// The schema with which the embedded database was written.
mod older {
    use super::*;
    #[derive(Serialize, Deserialize)]
    pub struct Price { pub euros: u32 }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price { cents: u64 }
impl From<older::Price> for Price {
    fn from(older: older::Price) -> Self { Self { cents: 100 * u64::from(older.euros) } }
}
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Size { Tiny, Small, Large }
#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "items", key = id)]
struct Item {
    id: u64,
    stock: u32,
    #[serde(alias = "name")]
    #[row(unique)]
    title: String,
    size: Size,
    note: Option<String>,
}
const PRICES: Table<u64, Price> = Table::new("prices").evolved_from::<older::Price>();
/// Never registered, so its rows are converted when they are read.
const OFFERS: Table<u64, Price> = Table::new("offers").evolved_from::<older::Price>();
const NAMES: Table<u32, String> = Table::new("names");
const WIDE_NAMES: Table<u64, String> = Table::new("wide-names");

fn exclaim(tx: &mut Evaluation<'_>, id: u32, name: String) -> Result<(), Abort> { NAMES.put(tx, id, &(name + "!")) }
fn widen(tx: &mut Evaluation<'_>, id: u32, name: String) -> Result<(), Abort> { WIDE_NAMES.put(tx, id.into(), &name) }

fn embedded(folder: &Path) -> Done<Builder> { Ok(Plimsoll::builder().replicas(3).memory(768 << 20).folder(folder).registry(registry()?)) }

async fn read(folder: &Path) -> Done {
    let newer = || Done::Ok(embedded(folder)?.table(Item::TABLE).table(WIDE_NAMES).table(NAMES.migrating([("exclaim", exclaim), ("widen", widen)])));
    let db = newer()?.table(PRICES).open().await?;
    for table in ["prices", "items"] { db.table_ready(table).await?; }
    let migrations = db.table_ready("names").await?.migrations;
    assert!(migrations.iter().map(|one| (one.name.as_str(), one.rows, one.is_done)).eq([("exclaim", 20, true), ("widen", 20, true)]));
    for id in 0..20 {
        for table in [PRICES, OFFERS] { assert_eq!(db.row(STRICT, table, id).await?, Some(Price { cents: 100 * id })); }
        let item = Item { id, stock: 255 - id as u32, title: format!("item {id}"), size: Size::Small, note: None };
        assert_eq!(db.row_by(STRICT, Item::TABLE, Item::BY_TITLE, &format!("item {id}")).await?, Some((id, item)));
        assert_eq!(db.row(STRICT, WIDE_NAMES, id).await?, Some(format!("name {id}!")), "each migration runs once");
    }
    check(&db, 2).await?;
    db.shutdown().await;
    assert!(newer()?.table(Table::<u64, String>::new("prices")).open().await.is_err(), "a type that would misread the rows");
    Ok(())
}

async fn connect() -> Done<Plimsoll> {
    let folder = std::env::var("PLIMSOLL_CREDENTIALS")?;
    let pem = |name: &str| std::fs::read_to_string(format!("{folder}/{name}.pem"));
    let mut remote = Plimsoll::remote(Credentials::from_pem(&pem("certificate")?, &pem("key")?, &pem("authority")?)?);
    for (node, address) in std::env::var("PLIMSOLL_NODES")?.split(',').filter_map(|node| node.split_once('=')) {
        remote = remote.node(node.parse()?, Address::Socket(address.parse()?));
    }
    Ok(remote.registry(registry()?).deadline(Duration::from_secs(30)).open().await?)
}

fn main() -> Done<ExitCode> {
    if std::env::var_os("API3_TOOL").is_some() { return Ok(plimsoll_cli::main_with(registry()?)); }
    std::panic::set_hook(Box::new(|panic| eprintln!("{}", panic.to_string().replace('\n', " "))));
    let args: Vec<String> = std::env::args().collect();
    tokio::runtime::Runtime::new()?.block_on(async {
        match args.get(1).map(String::as_str) {
            Some("read") => read(args[2].as_ref()).await,
            Some("rows") => rows(&connect().await?, args[2].parse()?).await.map(drop),
            Some("check") => check(&connect().await?, args[2].parse()?).await,
            _ => Err("usage: api3 read FOLDER, or api3 rows|check PHASE".into()),
        }
    })?;
    eprintln!("api3: all holds");
    Ok(ExitCode::SUCCESS)
}
