//! What the command line shows of totals and references.

use super::*;

const FEES: (&str, &[u8]) = ("fees.csv", b"id,staff,month,cents\n1,1,06,5\n2,1,07,7\n3,9,07,-9\n");

/// The next version of [`Fee`].
#[derive(Serialize, Deserialize, Row)]
#[row(table = "fees", key = id)]
#[row(total(cents, by = month))]
#[row(total(cents, by = staff))]
struct NextFee {
    id: u32,
    #[row(references = Staff)]
    staff: u32,
    month: String,
    cents: i64,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_total_follows_typed_writes_and_is_read_like_a_table() {
    let shop = Shop::open().await;
    succeeded(&shop.import("fees", FEES, &[]).await);
    shop.done(&["update", "--table=fees", "1", r#"{"cents":6}"#]).await;
    let total = "--table=fees.cents-by-month";
    let exported = shop.done(&["export", total, "--format=csv"]).await;
    assert_eq!(exported, "key,count,sum\n06,1,6\n07,2,-2\n");
    let july: Json = serde_json::from_str(&shop.done(&["scan", total, "--from=07"]).await).unwrap();
    assert_eq!(july["value"], serde_json::json!({ "count": 2, "sum": -2 }));
    refused(&shop.run(&["update", total, "07", r#"{"sum":0}"#]).await, 1);
    shop.database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_names_orphans_and_the_totals_that_span_groups() {
    for groups in [1, 2] {
        let shop = Shop::with_groups(groups).await;
        succeeded(&shop.import("staff", ("a.csv", b"id,email\n1,a\n"), &[]).await);
        succeeded(&shop.import("fees", FEES, &[]).await);
        let next = Plimsoll::remote(credentials(&shop.cluster, "admin")).deadline(PATIENCE);
        let next = next.node(1, shop.cluster.address(1).parse().unwrap());
        let next = next.table(Staff::TABLE).table(NextFee::TABLE).open().await.unwrap();
        let plan = next.deploy_plan().await.unwrap();
        let orphans = Vec::from_iter(plan.refusals.iter().filter(|line| line.contains("refers to")));
        let orphan = "fees[3] refers to staff[9], which does not exist; correct that first";
        assert_eq!(orphans, [orphan], "{plan:?}");
        let spanning = Vec::from_iter(plan.changes.iter().filter(|line| line.contains("will span groups")));
        assert_eq!(spanning.len(), usize::from(groups > 1), "{plan:?}");
        assert!(spanning.iter().all(|line| line.contains("total fees.cents-by-staff")));
        next.shutdown().await;
        shop.database.shutdown().await;
    }
}
