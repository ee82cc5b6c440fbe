//! Nodes over QUIC go from one build of a program to another and back.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::internal::BuildStatus;
use plimsoll::prelude::*;
use plimsoll::role::{Client, Scope};
use plimsoll::transaction::ThunkId;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_protocol::node::Standing;
use serde::{Deserialize, Serialize};

use super::clusters::node;
use super::ledger::{BALANCES, balance, soon};
use super::levels::{begun_at, level};
use crate::loopback::{Cluster, PATIENCE};

fn charge(tx: &mut Evaluation<'_>, cents: u64) -> Result<u64, Abort> {
    let balance = BALANCES.get(tx, 0)?.unwrap_or(0) + cents;
    BALANCES.put(tx, 0, &balance).map(|()| cents)
}

/// Writes the key `0` or `1`.
#[derive(Serialize, Deserialize)]
struct Touch<const KEY: u8>;

impl<const KEY: u8> Thunk for Touch<KEY> {
    const NAME: &'static str = "touch";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(KEY.to_string().as_str())
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        tx.put(&KEY.to_string().as_str().into(), "touched".into())
    }
}

mod a {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "users", key = id)]
    pub(super) struct User {
        id: u64,
        city: u64,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    pub(super) struct Paid {
        pub(super) cents: u64,
    }

    #[thunk]
    pub(super) fn pay(tx: &mut Evaluation<'_>, euros: u64, cents: u64) -> Result<Paid, Abort> {
        charge(tx, 100 * euros + cents).map(|cents| Paid { cents })
    }

    #[thunk]
    pub(super) fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        (0..1_500).try_for_each(|id| User { id, city: id % 500 }.save(tx))?;
        tx.schedule(tx.now().hlc.plus(Duration::from_secs(3_600)), &Fill {})
            .map(drop)
    }

    pub(super) fn program() -> Registry {
        let mut registry = Registry::with_builtins();
        registry
            .register::<Pay>()
            .unwrap()
            .register::<Fill>()
            .unwrap()
            .register::<Touch<0>>()
            .unwrap()
            .table(User::TABLE)
            .unwrap();
        registry.table(BALANCES).unwrap();
        registry
    }
}

mod b {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "users", key = id)]
    pub(super) struct User {
        id: u64,
        #[row(index)]
        city: u64,
    }

    #[derive(Debug, Serialize, Deserialize)]
    pub(super) struct Paid {
        pub(super) fee: Option<u64>,
        pub(super) cents: u64,
    }

    #[thunk]
    pub(super) fn pay(tx: &mut Evaluation<'_>, cents: u64, tip: Option<u64>, euros: u64) -> Result<Paid, Abort> {
        charge(tx, 100 * euros + cents + tip.unwrap_or(0) + 3).map(|cents| Paid { fee: Some(3), cents })
    }

    #[thunk]
    pub(super) fn neighbours(tx: &mut Evaluation<'_>, city: u64) -> Result<usize, Abort> {
        Ok(User::TABLE
            .scan_by(tx, &User::BY_CITY.prefix((city,)), 10, Direction::Forward)?
            .len())
    }

    pub(super) fn program() -> Registry {
        let mut registry = Registry::with_builtins();
        registry.table(BALANCES).unwrap();
        registry
            .register::<Pay>()
            .unwrap()
            .register::<Neighbours>()
            .unwrap()
            .register::<Touch<1>>()
            .unwrap()
            .table(User::TABLE)
            .unwrap();
        registry
    }
}

struct Nodes(Cluster, Vec<Plimsoll>);

pub(crate) async fn build_of(db: &Plimsoll) -> BuildStatus {
    soon(async || {
        db.builds_of(db.asked_nodes())
            .await
            .into_values()
            .find(|build| build.active.is_some())
    })
    .await
}

async fn standing(db: &Plimsoll) -> Standing {
    db.replicas().await.remove(0).standing
}

impl Nodes {
    async fn of_a(name: &str) -> Self {
        let cluster = Cluster::new(name, 3);
        let nodes = super::clusters::three(&cluster, |node| node.registry(a::program())).await;
        join_all(nodes.iter().map(build_of)).await;
        Self(cluster, nodes)
    }

    async fn restart(&mut self, number: u32, program: Registry) -> &Plimsoll {
        let index = number as usize - 1;
        self.1.remove(index).shutdown().await;
        self.1
            .insert(index, node(&self.0, number).registry(program).open().await.unwrap());
        &self.1[index]
    }

    async fn roll(&mut self, numbers: &[u32], program: fn() -> Registry) {
        for number in numbers {
            let db = self.restart(*number, program()).await;
            soon(async || (standing(db).await == Standing::Serving).then_some(())).await;
        }
    }

    fn client(&self, numbers: &[u32], program: Registry) -> impl Future<Output = Plimsoll> + use<> {
        let remote = Plimsoll::remote(self.0.credentials(None))
            .deadline(PATIENCE)
            .registry(program);
        let remote = numbers
            .iter()
            .fold(remote, |remote, number| remote.node(*number, self.0.address(*number)));
        async { remote.open().await.unwrap() }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_of_both_builds_go_on_through_a_deploy_and_its_rollback() {
    let mut nodes = Nodes::of_a("rollout").await;
    let (old, new) = (
        nodes.client(&[1, 2, 3], a::program()).await,
        nodes.client(&[1, 2, 3], b::program()).await,
    );
    let (first, is_over) = (old.submit(&a::pay(1, 2)).await.unwrap(), AtomicBool::new(false));
    let paying = async {
        let mut sum = 0;
        while !is_over.load(Ordering::Relaxed) {
            let paid = [
                old.submit(&a::pay(1, 2)).await.unwrap().output.cents,
                new.submit(&b::pay(2, None, 1)).await.unwrap().output.cents,
            ];
            assert!(paid.iter().all(|cents| [102, 105].contains(cents)), "{paid:?}");
            sum += paid[0] + paid[1];
        }
        sum
    };
    let deploying = async {
        nodes.roll(&[1], b::program).await;
        let follower = &nodes.1[0];
        assert_eq!(follower.submit(&b::pay(0, None, 0)).await.unwrap().output.fee, None);
        assert_eq!(
            follower
                .dry_run(&b::pay(0, None, 1))
                .await
                .unwrap()
                .outcome
                .unwrap()
                .cents,
            100
        );
        let early = follower.submit(&b::pay(0, Some(5), 0)).await.unwrap_err();
        assert!(
            !early.may_have_happened() && early.to_string().contains("tip"),
            "{early}"
        );
        nodes.roll(&[2, 3], b::program).await;
        assert_eq!(old.submit(&a::pay(0, 0)).await.unwrap().output.cents, 3);
        assert_eq!(old.submit_as(first.id, &a::pay(1, 2)).await.unwrap(), first);
        assert_eq!(
            new.submit_as(first.id, &b::pay(2, None, 1)).await.unwrap().output.cents,
            102
        );
        let other = new.submit_as(first.id, &b::pay(1, None, 2)).await;
        assert!(matches!(
            other,
            Err(SubmitError::Aborted {
                abort: Abort::IdTaken { .. },
                ..
            })
        ));
        nodes.roll(&[3, 2, 1], a::program).await;
        assert_eq!(new.submit(&b::pay(0, None, 0)).await.unwrap().output.cents, 0);
        is_over.store(true, Ordering::Relaxed);
    };
    let (sum, ()) = tokio::join!(paying, deploying);
    assert_eq!(join_all(nodes.1.iter().map(balance)).await, [Some(102 + sum + 3); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_active_build_checks_the_scope_of_a_relayed_call() {
    let mut nodes = Nodes::of_a("relayed-scope").await;
    nodes.roll(&[1], b::program).await;
    let limited = |keys: &[&str]| {
        let scope = Scope {
            keys: keys.iter().map(|key| (*key).into()).collect(),
            thunks: Vec::new(),
        };
        nodes.1[0].limited_to(Client {
            name: "shop".parse().unwrap(),
            scope,
        })
    };
    let refused = limited(&["1"]).submit(&Touch::<1>).await;
    assert!(
        matches!(refused, Err(SubmitError::Refused(plimsoll::Refusal::OutOfScope { .. }))),
        "{refused:?}"
    );
    limited(&["0", "1"]).submit(&Touch::<1>).await.unwrap();
    assert_eq!(nodes.1[0].get("0").await.unwrap(), Some("touched".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_names_a_new_index_and_its_first_call_waits_for_it() {
    let mut nodes = Nodes::of_a("plan").await;
    nodes.1[0].submit(&a::fill()).await.unwrap();
    assert_eq!(nodes.1[0].deploy_plan().await.unwrap(), Default::default());
    let plan = nodes.client(&[1], b::program()).await.deploy_plan().await.unwrap();
    for change in [
        "neighbours v1 is added",
        "pay v1 has other arguments",
        "fill v1 is removed",
        "city is built",
    ] {
        assert!(
            plan.changes.iter().any(|line| line.contains(change)),
            "{change}: {plan:?}"
        );
    }
    assert_eq!(
        plan.stranded,
        [
            "jobs of thunk fill v1 stay queued: 1",
            "callers of thunk fill v1 are refused"
        ]
    );
    assert!(plan.one_way.is_empty() && plan.refusals.is_empty(), "{plan:?}");
    nodes.roll(&[1, 2], b::program).await;
    assert_eq!(nodes.1[1].submit(&b::neighbours(7)).await.unwrap().output, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_switch_keeps_its_nodes_unready_and_the_old_build_serving() {
    // The catalog does not know this table, so only its rows show the mistake.
    const MISTYPED: Table<u64, String> = Table::new("visits");
    fn mistaken() -> Registry {
        b::program().table(MISTYPED).unwrap().clone()
    }
    let mut nodes = Nodes::of_a("refused-switch").await;
    let row = Table::<u64, u64>::new("visits").putting(0, &100).unwrap();
    nodes.1[0].submit(&row).await.unwrap();
    assert_eq!(
        nodes
            .client(&[1], mistaken())
            .await
            .deploy_plan()
            .await
            .unwrap()
            .refusals
            .len(),
        1
    );
    nodes.roll(&[1], mistaken).await;
    let second = nodes.restart(2, mistaken()).await;
    soon(async || {
        matches!(standing(second).await, Standing::Switching { refusal: Some(why) } if why.contains("visits"))
            .then_some(())
    })
    .await;
    assert!(build_of(second).await.warning.unwrap().contains("only a minority"));
    assert_eq!(second.submit(&b::pay(0, None, 1)).await.unwrap().output.cents, 100);
    assert!(
        second
            .row(ReadMode::Strict, plimsoll::table::catalog::TABLES, "users")
            .await
            .unwrap()
            .unwrap()
            .indexes
            .is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn separately_compiled_nodes_go_on_when_the_one_that_evaluates_is_killed() {
    // With groups they have no active build.
    if crate::shape::groups() > 1 {
        return;
    }
    let cluster = Cluster::new("compiled-separately", 3);
    let open = async |number: u32| {
        let node = node(&cluster, number).registry(a::program());
        node.build_name(number.to_string()).open().await.unwrap()
    };
    let mut nodes = join_all([1, 2, 3].map(open)).await;
    let builds = join_all(nodes.iter().map(build_of)).await;
    let active = builds
        .iter()
        .position(|build| build.active.as_ref() == Some(&build.own));
    let (active, payment) = (active.unwrap(), a::pay(1, 0));
    let evaluator = nodes.remove(active);
    let paid = join_all((0..50).map(|_| nodes[0].submit(&payment))).await;
    assert!(paid.iter().all(Result::is_ok), "{paid:?}");

    // Its last calls may be copied, voided or never logged.
    let ids = Vec::from_iter((0..50).map(|_| evaluator.next_id()));
    let last = join_all(ids.iter().map(|id| evaluator.submit_as(*id, &payment)));
    let _ = tokio::time::timeout(Duration::from_millis(3), last).await;
    drop(evaluator);
    for id in ids {
        nodes[1].submit_as(id, &payment).await.unwrap();
    }
    nodes.push(open(active as u32 + 1).await);
    assert_eq!(join_all(nodes.iter().map(balance)).await, [Some(100 * 100); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_with_the_tables_of_the_active_one_takes_over_although_no_member_declares_that() {
    let mut nodes = Nodes::of_a("takeover-tables").await;
    nodes
        .roll(&[2], || a::program().register::<Visit<0>>().unwrap().clone())
        .await;
    nodes
        .roll(&[3], || {
            a::program().table(Table::<u64, u64>::new("further")).unwrap().clone()
        })
        .await;
    nodes.1.pop().unwrap().shutdown().await;
    nodes.restart(1, b::program()).await;

    let second = &nodes.1[1];
    soon(async || {
        let build = build_of(second).await;
        (build.active == Some(build.own)).then_some(())
    })
    .await;
    assert_eq!(second.submit(&a::pay(1, 0)).await.unwrap().output.cents, 100);
}

/// Writes a row that depends on the build, and so may lie in another group.
#[derive(Serialize, Deserialize)]
struct Visit<const FIRST_ROW: u64>(u64);

impl<const FIRST_ROW: u64> Thunk for Visit<FIRST_ROW> {
    const NAME: &'static str = "visit";
    const VERSION: u32 = 1;
    type Output = u64;

    fn footprint(&self) -> Footprint {
        Footprint::new().write(BALANCES.key(FIRST_ROW + self.0))
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
        BALANCES.put(tx, FIRST_ROW + self.0, &1).map(|()| FIRST_ROW)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_its_first_outcome_although_its_thunk_declares_other_keys() {
    retry_with_other_keys(&Cluster::new("other-keys", 3)).await;
}

/// Its ids have their homes by key, as for a minute after every rise to level 5.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_with_other_keys_gets_its_first_outcome_soon_after_an_upgrade() {
    retry_with_other_keys(&begun_at("other-keys", plimsoll_core::thunk::Level::new(4), 3)).await;
}

async fn retry_with_other_keys(cluster: &Cluster) {
    let nodes = super::clusters::three(cluster, |node| node.build_name("a").thunk::<Visit<100>>()).await;
    soon(async || (level(&nodes[0]).await == Level::CURRENT).then_some(())).await;
    let mut ids = Vec::new();
    for user in 0..12 {
        ids.push(nodes[0].submit(&Visit::<100>(user)).await.unwrap().id);
    }
    join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;
    let nodes = super::clusters::three(cluster, |node| node.build_name("b").thunk::<Visit<200>>()).await;
    for (user, id) in (0..).zip(ids) {
        assert_eq!(nodes[1].submit_as(id, &Visit::<200>(user)).await.unwrap().output, 100);
    }
    assert_eq!(nodes[1].submit(&Visit::<200>(0)).await.unwrap().output, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_retry_gets_its_first_outcome_although_its_keys_lie_in_another_group() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || {
        Plimsoll::builder()
            .replicas(3)
            .groups(4)
            .folder(folder.path())
            .table(BALANCES)
    };
    let (db, mut ids) = (builder().thunk::<Visit<100>>().open().await.unwrap(), Vec::new());
    for user in 0..12 {
        ids.push(db.submit(&Visit::<100>(user)).await.unwrap().id);
    }
    db.shutdown().await;
    let db = builder().thunk::<Visit<200>>().open().await.unwrap();
    for (user, id) in (0..).zip(ids) {
        assert_eq!(db.submit_as(id, &Visit::<200>(user)).await.unwrap().output, 100);
        let other = db.submit_as(id, &Visit::<200>(user + 1)).await;
        assert!(
            matches!(
                other,
                Err(SubmitError::Aborted {
                    abort: Abort::IdTaken { .. },
                    ..
                })
            ),
            "{other:?}"
        );
    }
    assert_eq!(db.submit_as(db.next_id(), &Visit::<200>(0)).await.unwrap().output, 200);
}

/// Flips a bit in the first frame of each of the journal's files.
fn damage_journal(cluster: &Cluster, number: u32) {
    for file in super::ledger::files(&cluster.folder.join(format!("node-{number}"))).into_keys() {
        if file.file_name().unwrap().to_string_lossy().starts_with("results-") {
            let mut bytes = std::fs::read(&file).unwrap();
            bytes[4] ^= 1;
            std::fs::write(file, bytes).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_result_waits_for_its_build_or_a_stand_in() {
    // A flush at the wrong moment leaves nothing to wait for.
    for attempt in 0..5 {
        let Nodes(cluster, nodes) = Nodes::of_a(&format!("lost-result-{attempt}")).await;
        let build = build_of(&nodes[0]).await.own;
        nodes[0].submit(&a::pay(1, 0)).await.unwrap();
        for (number, db) in (1..).zip(nodes) {
            db.stop_replica(number).await.unwrap();
            db.shutdown().await;
            damage_journal(&cluster, number);
        }
        let rebuilt = |node: plimsoll::runtime::NodeBuilder| node.registry(a::program()).build_name("next");
        let mut nodes = super::clusters::three(&cluster, rebuilt).await;
        let found = soon(async || {
            Some(standing(&nodes[2]).await).filter(|found| matches!(found, Standing::Blocked(_) | Standing::Serving))
        })
        .await;
        if found.to_string().contains(&format!("--stand-in {build}")) {
            nodes.pop().unwrap().shutdown().await;
            nodes.push(rebuilt(node(&cluster, 3)).stand_in(build).open().await.unwrap());
            nodes[0].submit(&a::pay(0, 1)).await.unwrap();
            return assert_eq!(join_all(nodes.iter().map(balance)).await, [Some(101); 3]);
        }
        assert_eq!(balance(&nodes[0]).await, Some(100));
    }
    panic!("no node has waited");
}

#[test]
fn arguments_without_names_are_read_as_the_first_build_had_them() {
    let active = Active {
        build: "00000000000a".parse().unwrap(),
        switches: 1,
        thunks: a::program().described(None),
    };
    let (thunk, old) = (
        ThunkId::of::<a::Pay>(),
        plimsoll_core::codec::encode_value(&a::pay(1, 2)).unwrap(),
    );
    let new = plimsoll_core::codec::encode_value(&b::pay(2, None, 1)).unwrap();
    assert_eq!(b::program().arranged(&thunk, &old, &active), Some(new.clone()));
    assert_eq!(b::program().arranged(&thunk, &new, &active), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_does_not_decide_between_two_nodes_that_differ() {
    #[thunk]
    fn dice(tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
        charge(tx, Plimsoll::new_id().as_u128() as u32 as u64)
    }
    let cluster = Cluster::new("echo", 3);
    let open = async |(number, name)| {
        node(&cluster, number)
            .build_name(name)
            .thunk::<Dice>()
            .evaluate_once()
            .open()
            .await
            .unwrap()
    };
    let nodes = join_all([(1, "a"), (2, "a"), (3, "b")].map(open)).await;
    join_all(nodes.iter().map(build_of)).await;
    nodes[2].submit(&dice()).await.unwrap();
    soon(async || {
        let found = join_all(nodes.iter().map(standing)).await;
        assert!(!found.contains(&Standing::Quarantined), "{found:?}");
        matches!(found[..], [Standing::Disputed { .. }, Standing::Disputed { .. }, _]).then_some(())
    })
    .await;
}
