//! What the leader should do next: pure functions of the replicated state, the soft state and the time.
//! Ties are broken by a hash, so the same input gives the same plan.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod coding;
pub mod coding_pace;
pub mod copy_limits;
pub mod disks;
pub mod drain_space;
pub mod failed_chunks;
pub mod garbage;
pub mod grant_members;
pub mod health;
pub mod health_checks;
pub mod later_chunks;
pub mod machines;
pub mod margin;
pub mod placement;
pub mod rebalance;
pub mod repair;
pub mod repair_pace;
pub mod shard_placement;

/// Hashes two numbers, to break ties evenly.
pub fn tie_break_hash(salt: u64, value: u64) -> u64 {
    // The finaliser of splitmix64.
    let mut bits = salt.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
