//! Two stores take the same random writes, and flush, merge and collect at their own times. Blocks
//! of one are damaged and mended, and every snapshot that it keeps must equal a store in memory.

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;
use crate::disk::SimulatedDisk;
use crate::versions::Standing;
use crate::{History, MemoryVersions};
use plimsoll_core::id::NodeId;
use plimsoll_core::key::Direction;

fn flush(versions: &mut DiskVersions) {
    let flushed = versions.begin_flush(Vec::new(), Standing::default()).write();
    versions.end_flush(flushed).unwrap();
}

fn compare(versions: &DiskVersions, model: &MemoryVersions, seed: u64) {
    for at in [versions.oldest(), versions.evaluated()].map(Timestamp::last_at) {
        let all = KeyRange::from(Key::default());
        // With few keys, the versions of each fill blocks of their own.
        for range in [
            all.clone(),
            KeyRange::new("001".into(), "003".into()),
            KeyRange::new("0000".into(), "0020".into()),
        ] {
            for direction in [Direction::Forward, Direction::Backward] {
                assert!(
                    versions.scan(&range, at, 5, direction) == model.scan(&range, at, 5, direction),
                    "seed {seed}"
                );
            }
        }
        let expected = model.scan(&all, at, usize::MAX, Direction::Forward);
        assert!(
            versions.scan(&all, at, usize::MAX, Direction::Forward) == expected,
            "seed {seed}"
        );
        assert!(
            expected
                .iter()
                .all(|(key, found)| versions.get(key, at).as_ref() == Some(found)),
            "seed {seed}"
        );
    }
}

/// Returns how many blocks were mended.
fn play(seed: u64) -> usize {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut below = |bound: u64| random.next_u64() % bound;
    let disks = [0, 1].map(SimulatedDisk::new);
    let mut stores = disks
        .clone()
        .map(|disk| DiskVersions::open(Arc::new(disk), "v", 0).unwrap());
    for store in &mut stores {
        store.tolerate(&Arc::default());
        store.retain(below(2) << 20);
        if seed >= 20 {
            store.use_tiny_files(2_000 << below(4));
        }
    }
    let (mut model, keys, mut mended) = (MemoryVersions::default(), 4 << below(7), 0);
    for time in 1..=60 {
        let hlc = Hlc::from_bits(time);
        for node in 1..=below(40) as u32 {
            let (key, at) = (
                Key::new(format!("{:03}", below(keys))),
                Timestamp {
                    hlc,
                    node: NodeId::new(node),
                },
            );
            let value = (below(3) > 0).then(|| Value::new(vec![time as u8; below(600) as usize]));
            stores
                .iter_mut()
                .for_each(|store| store.put(key.clone(), at, value.clone()));
            model.put(key, at, value);
        }
        for store in &mut stores {
            store.set_evaluated(hlc);
            if below(6) == 0 {
                store.collect(Hlc::from_bits(time.saturating_sub(below(8))));
            }
            if below(4) == 0 {
                flush(store);
            }
        }
        let ([own, peer], 0) = (&mut stores, time % 6) else {
            continue;
        };
        for block in own.extents().into_iter().filter(|_| below(3) == 0) {
            disks[0].flip(&block.place.0, block.place.1, 0);
        }
        std::iter::successors(Some(Default::default()), |cursor| {
            own.scrub_step(*cursor).take(1 << 20).1
        })
        .count();
        while let Some(mut mending) = own.begin_mending(0) {
            while let Some(found) = mending.wanted.as_ref().map(|wanted| peer.rows_for(wanted).unwrap()) {
                own.mend(&mut mending, found).unwrap();
            }
            assert!(own.end_mending(mending), "seed {seed}");
            mended += 1;
        }
        compare(own, &model, seed);
        flush(own);
        while own.awaits_rewrite() {
            flush(own);
        }
        compare(
            &DiskVersions::open(Arc::new(disks[0].fork()), "v", 0).unwrap(),
            &model,
            seed,
        );
    }
    mended
}

#[test]
fn a_mended_store_shows_what_was_written() {
    assert!((0..32).map(play).sum::<usize>() > 300);
}
