use super::*;
use crate::client;
use crate::testing::at;
use plimsoll_core::id::TransactionId;
use plimsoll_core::thunk::Put;
use plimsoll_core::transaction::ThunkId;

/// A pipeline with a batch of two independent records.
fn with_two_records() -> Pipeline {
    let registry = Arc::new(Registry::with_builtins());
    let record = |number: u64| {
        let put = Put {
            entries: vec![(number.to_string().as_str().into(), "x".into())],
        };
        let (id, thunk) = (TransactionId::from_u128(number.into()), ThunkId::of::<Put>());
        let transaction = client::admit(&registry, id, thunk, client::arguments(&put).unwrap()).unwrap();
        let hlc = at(number).hlc;
        (at(number), Arc::new(Record { hlc, transaction }))
    };
    let pipeline = Pipeline::new(Arc::clone(&registry), Notes::default());
    let (records, upto) = (vec![record(1), record(2)], at(9).hlc);
    let batch = Arc::new(Batch { records, upto });
    pipeline.hand_out(GroupId::ROOT, batch, &[]);
    pipeline
}

#[test]
fn on_a_saturated_machine_helpers_take_part_only_beside_a_record_that_holds_up_the_worker() {
    for (is_saturated, is_held_up, helps) in [(false, false, true), (true, false, false), (true, true, true)] {
        let pipeline = with_two_records();
        pipeline.line().is_costly = true;
        pipeline.note_saturation(is_saturated);
        pipeline.hold_up(is_held_up);
        assert_eq!(pipeline.take(false).is_some(), helps);
    }
}

#[test]
fn what_the_worker_evaluates_while_it_waits_for_a_helper_is_told_as_its_record() {
    let pipeline = with_two_records();
    pipeline.hold_up(true);
    let of_helper = pipeline.take(false).expect("the first record");
    assert!(!pipeline.hold(GroupId::ROOT, at(1)), "the helper has it");
    let of_worker = pipeline.await_turn(GroupId::ROOT, at(1)).expect("the second record");
    assert_eq!((of_helper.at, of_worker.at), (at(1), at(2)));
    assert_eq!([pipeline.turn(), pipeline.look().turn], [Some(at(1)); 2]);
    drop(of_helper);
    assert_eq!([pipeline.turn(), pipeline.look().turn], [Some(at(2)); 2]);
    drop(of_worker);
    assert!(pipeline.await_turn(GroupId::ROOT, at(1)).is_none());
    assert_eq!(pipeline.turn(), Some(at(1)));
}
