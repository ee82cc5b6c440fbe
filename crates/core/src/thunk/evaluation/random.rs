//! The random numbers of a thunk, which follow from its record. Tests: `tests/thunks/draws.rs`.

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::Evaluation;
use crate::id::TransactionId;
use crate::record::{Rules, Seed};
use crate::transaction::Abort;

/// The streams that one seed gives, which tell nothing of each other.
const GENERATOR: u64 = 0;
const UUIDS: u64 = 1;

/// How far a transaction has drawn.
#[derive(Clone, Default)]
pub(super) struct Draws {
    rng: Option<Xoshiro256PlusPlus>,
    uuids: u64,
}

fn rng_of(id: TransactionId) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(xxh3_64(&id.as_u128().to_le_bytes()))
}

impl Evaluation<'_> {
    /// A random generator that gives the same numbers on every replica, in the order in which the
    /// thunk draws them. A nested thunk continues the sequence of the outer one. If the nested
    /// thunk is rolled back, its numbers are not drawn again.
    ///
    /// The node that admits the transaction chooses the seed, so no client can foresee the numbers.
    /// But some numbers of one transaction reveal its others, so take secrets from
    /// [`uuid`](Evaluation::uuid).
    ///
    /// The traits with its methods are in the prelude: [`RngExt`](crate::thunk::RngExt) has
    /// `random_range`, for example.
    pub fn rng(&mut self) -> &mut Xoshiro256PlusPlus {
        let (seed, id) = (self.seed(), self.id);
        self.draws
            .get_or_insert_default()
            .rng
            .get_or_insert_with(|| match seed {
                Some(seed) => {
                    let state = [0, 1].map(|half| seed.derive([GENERATOR, half]));
                    Xoshiro256PlusPlus::from_seed(state.as_flattened().try_into().expect("twice 16 bytes"))
                }
                None => rng_of(id),
            })
    }

    /// A random UUID (version 4), for naming what the thunk creates or as a token. It follows
    /// neither from the transaction's id nor from its other draws.
    pub fn uuid(&mut self) -> Uuid {
        let mut bytes = [0; 16];
        if let Some(seed) = self.seed() {
            let draws = self.draws.get_or_insert_default();
            bytes = seed.derive([UUIDS, draws.uuids]);
            draws.uuids += 1;
        } else {
            self.rng().fill_bytes(&mut bytes);
        }
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// A number that follows from the id, for Plimsoll's own thunks, whose records have no seed.
    pub(crate) fn number_of_id(&self) -> u64 {
        rng_of(self.id).next_u64()
    }

    pub(in crate::thunk) fn has_drawn(&self) -> bool {
        self.draws.is_some()
    }

    /// Records before level 7 have none, and draw from their ids. A later one that lacks it has no
    /// effect, and its call is submitted again with a seed.
    fn seed(&mut self) -> Option<Seed> {
        if self.seed.is_none() && self.rules >= Rules::Level7 && self.fault.is_none() {
            let thunk = self.submitted.clone();
            self.fail(Abort::Unseeded { thunk });
        }
        self.seed.copied()
    }
}
