//! Where the time of a transaction goes, as its coordinator tells: over links of known length, each
//! stage is at its place.

use crate::cluster;

use cluster::{Cluster, node};
use plimsoll::Profile;

#[test]
fn a_trace_names_the_coordinator_over_the_longest_link() {
    for (near, far) in [(2, 3), (3, 2)] {
        let mut cluster = Cluster::new(3, 40, Profile::wan());
        cluster.set_delay_ms(node(1), node(near), 20);
        cluster.set_delay_ms(node(1), node(far), 60);
        cluster.run_until_ms(1_000);
        cluster.traces(node(1));
        let request = cluster.submit(node(1), 7);
        cluster.run_until_ms(2_000);
        let traces = cluster.traces(node(1));
        let [trace] = &traces[..] else {
            panic!("one transaction was issued: {traces:?}");
        };
        assert_eq!(trace.at, cluster.settlement(request).record);
        assert_eq!(trace.waited_for, Some(node(far)), "{trace:?}");
        // To the near node and back.
        assert!((40_000..60_000).contains(&trace.replicated_us), "{trace:?}");
        assert!(trace.logged_us <= trace.replicated_us, "{trace:?}");
        // The far node's promise crosses the long link once at least.
        assert!(trace.ordered_us >= 60_000, "{trace:?}");
        assert!(trace.evaluated_us >= trace.ordered_us, "{trace:?}");
    }
}

#[test]
fn a_trace_of_a_lone_node_waits_for_nothing_but_its_disk() {
    let mut cluster = Cluster::new(1, 0, Profile::lan());
    cluster.sync_us.insert(node(1), Some(3_000));
    cluster.run_until_ms(100);
    cluster.submit(node(1), 7);
    cluster.run_until_ms(200);
    let traces = cluster.traces(node(1));
    assert_eq!(traces.len(), 1);
    assert!(traces[0].logged_us >= 3_000, "{traces:?}");
    assert_eq!(traces[0].replicated_us, traces[0].logged_us);
}
