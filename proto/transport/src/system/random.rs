//! The only source of random numbers, which tests can seed.

use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::SmallRng};

pub trait Random: Send + Sync {
    fn bits64(&self) -> u64;

    fn bits128(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.bits64().to_le_bytes());
        bytes[8..].copy_from_slice(&self.bits64().to_le_bytes());
        bytes
    }

    /// A number below `bound`, or 0 if `bound` is 0.
    fn below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.bits64() % bound }
    }
}

/// Random numbers of the operating system.
#[derive(Debug)]
pub struct SystemRandom;

impl Random for SystemRandom {
    fn bits64(&self) -> u64 {
        rand::rng().next_u64()
    }
}

/// A generator that repeats its sequence for the same seed.
#[derive(Debug)]
pub struct SeededRandom {
    rng: Mutex<SmallRng>,
}

impl SeededRandom {
    pub fn new(seed: u64) -> Self {
        Self { rng: Mutex::new(SmallRng::seed_from_u64(seed)) }
    }
}
impl Random for SeededRandom {
    fn bits64(&self) -> u64 {
        self.rng.lock().next_u64()
    }
}
