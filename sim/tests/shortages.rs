//! The default swarm withholds what the core needs from its host.

use plimsoll_sim::internal::bundled;

#[test]
fn the_swarm_withholds_descriptors_and_threads_and_every_check_holds() {
    let scenario = bundled::load("swarm", &[]).unwrap();
    let mut missing = vec!["no-descriptor", "no-thread"];
    let has_met_all = (1..60).any(|seed| {
        let report = crate::simulate_without_waiting(&scenario, seed).report;
        assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
        missing.retain(|fault| !report.faults.contains_key(*fault));
        missing.is_empty()
    });
    assert!(has_met_all, "{missing:?}");
}
