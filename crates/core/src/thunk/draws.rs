//! Checks that the `rand` of this build draws what logged records have drawn.
//!
//! Thunks call `rand`'s own methods on their generator, and the program's lock file chooses its
//! version. Compatible versions are meant to keep their results, but a replica that replays a log
//! with other numbers would change acknowledged transactions. So this is a known-answer test, which
//! runs before any record is evaluated.

use std::time::Duration;

use rand::distr::{Alphanumeric, Open01, OpenClosed01, Uniform};
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{Rng, RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

/// The result with `rand` 0.10.3 and `rand_xoshiro` 0.8.1. It must never change.
const FINGERPRINT: u64 = 0xb4cb_9a9c_c1f3_f477;

const ROUNDS: u64 = 16;

/// Whether the generator and the methods that sample from it give the expected results.
pub fn are_draws_unchanged() -> bool {
    fingerprint(Xoshiro256PlusPlus::seed_from_u64) == FINGERPRINT
}

fn fingerprint<R: Rng>(seeded: fn(u64) -> R) -> u64 {
    let mut drawn = Vec::new();
    for seed in 0..ROUNDS {
        let mut rng = seeded(seed);
        draw_values(&mut rng, &mut drawn);
        draw_from_ranges(&mut rng, &mut drawn);
        draw_from_sequences(&mut rng, &mut drawn);
        // This shows how much of the generator's output the methods have used.
        drawn.push(rng.next_u64());
    }
    let mix = |hash: u64, number: u64| (hash.rotate_left(23) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    drawn.into_iter().fold(0, mix)
}

fn draw_values(rng: &mut impl Rng, drawn: &mut Vec<u64>) {
    let mut bytes = [0; 19];
    rng.fill_bytes(&mut bytes);
    drawn.extend(bytes.map(u64::from));
    let mut words = [0_u32; 3];
    rng.fill(&mut words);
    drawn.extend(words.map(u64::from));
    drawn.extend([
        rng.next_u32().into(),
        rng.random::<u8>().into(),
        rng.random::<u16>().into(),
        rng.random::<i32>() as u64,
        rng.random::<u64>(),
        (rng.random::<u128>() >> 32) as u64,
        rng.random::<bool>().into(),
        rng.random::<char>().into(),
        rng.random::<f32>().to_bits().into(),
        rng.random::<f64>().to_bits(),
        rng.sample::<f64, _>(Open01).to_bits(),
        rng.sample::<f64, _>(OpenClosed01).to_bits(),
        rng.sample(Alphanumeric).into(),
        rng.random_bool(0.3).into(),
        rng.random_ratio(2, 3).into(),
    ]);
}

fn draw_from_ranges(rng: &mut impl Rng, drawn: &mut Vec<u64>) {
    drawn.extend([
        rng.random_range(1..=6_u8).into(),
        rng.random_range(-300..300_i16) as u64,
        rng.random_range(0..3_000_000_000_u32).into(),
        rng.random_range(-5..=5_000_000_000_i64) as u64,
        rng.random_range(0..u64::MAX / 3 * 2),
        (rng.random_range(0..1_u128 << 100) >> 36) as u64,
        rng.random_range(0..1_000_usize) as u64,
        rng.random_range('a'..='z').into(),
        rng.random_range(-1.5..2.5_f32).to_bits().into(),
        rng.random_range(0.1..1e6_f64).to_bits(),
        rng.random_range(0.0..=1.0_f64).to_bits(),
        rng.random_range(Duration::ZERO..Duration::from_secs(90)).as_nanos() as u64,
        rng.sample(Uniform::new(10, 1_000_u64).expect("it is not empty")),
    ]);
}

fn draw_from_sequences(rng: &mut impl Rng, drawn: &mut Vec<u64>) {
    let mut cards = Vec::from_iter(0..52_u64);
    cards.shuffle(rng);
    drawn.extend(&cards);
    drawn.extend(&*cards.partial_shuffle(rng, 5).0);
    drawn.extend(cards.choose(rng));
    drawn.extend(cards.choose_weighted(rng, |card| *card).ok());
    drawn.extend(cards.sample_array::<_, 3>(rng).into_iter().flatten());
    drawn.extend(cards.iter().choose(rng));
    drawn.extend(cards.iter().filter(|card| **card > 9).choose(rng));
    drawn.extend(cards.iter().sample(rng, 4));
    // Each of these sizes takes another algorithm.
    for (length, amount) in [(52, 5), (52, 40), (100_000, 170)] {
        let indexes = rand::seq::index::sample(rng, length, amount);
        drawn.extend(indexes.iter().map(|index| index as u64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_build_draws_what_logged_records_have_drawn() {
        assert_eq!(fingerprint(Xoshiro256PlusPlus::seed_from_u64), FINGERPRINT);
    }

    #[test]
    fn another_generator_is_noticed() {
        assert_ne!(
            fingerprint(rand_xoshiro::Xoshiro256StarStar::seed_from_u64),
            FINGERPRINT
        );
    }
}
