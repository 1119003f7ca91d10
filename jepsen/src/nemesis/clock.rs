//! Server clocks that jump and run at wrong rates.
//!
//! A clock stays wrong until the next clock fault or the end of all faults, so that other faults strike
//! servers with wrong clocks. Timers still run at the right rate, as in the simulation, because the test
//! targets decisions that compare times.

use anyhow::{Context, Result};
use gfs_tests::Role;
use rand::RngExt;

use super::Nemesis;
use crate::hosts::injected_faults::Skew;

/// Largest error of a clock's rate, in parts per million. The clocks of two servers then differ by less than
/// a tenth, which the fence allows for (guard *slow_clock*). The simulation has the same limit.
const RATE_PPM_MAX: i64 = 40_000;
/// Rate errors beyond the promised limit: six to thirty seconds pass while a chunkserver measures three.
const BEYOND_PPM: std::ops::Range<i64> = -900_000..-500_000;
/// Largest offset of a wall clock: less than half the lifetime of a session. With larger offsets, clients
/// would only open new sessions.
const JUMP_MS_MAX: i64 = 240_000;
/// Number of jumps in one fault.
const JUMPS: std::ops::Range<u32> = 1..8;
/// Time between two jumps.
const STAYS_MS: std::ops::Range<u64> = 20..1500;
/// How long clients work after a change of rates.
const DRIFTING_MS: std::ops::Range<u64> = 500..4000;

impl Nemesis<'_> {
    fn servers_with_clocks(&self) -> Vec<String> {
        [Role::Master, Role::Shadow, Role::Chunkserver]
            .into_iter()
            .flat_map(|role| self.cluster.names_in_all_groups(role))
            .collect()
    }

    fn set_clock(&mut self, name: &str, skew: Skew) -> Result<()> {
        self.inside.as_mut().context(super::NO_INSIDE)?.set_clock(name, skew)
    }

    fn skew(&self, name: &str) -> Result<Skew> {
        Ok(self.inside.as_ref().context(super::NO_INSIDE)?.skew(name))
    }

    /// The wall clock of one server jumps forward and back, by milliseconds to minutes.
    pub(super) async fn jump_clock(&mut self) -> Result<()> {
        let name = self.any_server()?;
        for _ in 0..self.dice.random_range(JUMPS) {
            self.put_off(&name)?;
            self.wait(STAYS_MS).await;
        }
        Ok(())
    }

    /// Sets one server's wall clock wrong.
    fn put_off(&mut self, name: &str) -> Result<()> {
        let wall_ms = self.offset_ms();
        self.recorder.nemesis(&format!("wall clock of {name} is {wall_ms} ms off"))?;
        let skew = Skew { wall_ms, ..self.skew(name)? };
        self.set_clock(name, skew)?;
        self.count("clock-jumps", 1);
        self.struck();
        Ok(())
    }

    /// Returns a random offset, from a millisecond up. Its order of magnitude is uniformly distributed.
    fn offset_ms(&mut self) -> i64 {
        let bits = self.dice.random_range(1..=JUMP_MS_MAX.ilog2() + 1);
        let size = self.dice.random_range(0..1_i64 << bits).min(JUMP_MS_MAX);
        if self.dice.random() { size } else { -size }
    }

    /// Makes the clocks of each server run at a different rate, and sets one server's wall clock wrong.
    pub(super) async fn drift_clocks(&mut self) -> Result<()> {
        for name in self.servers_with_clocks() {
            self.set_rate(&name, -RATE_PPM_MAX..RATE_PPM_MAX + 1)?;
        }
        let name = self.any_server()?;
        self.put_off(&name)?;
        self.wait(DRIFTING_MS).await;
        Ok(())
    }

    /// Makes the clocks of chunkservers far slower than the fence allows for.
    pub(super) async fn slow_clocks(&mut self) -> Result<()> {
        for name in self.cluster.names(Role::Chunkserver) {
            self.set_rate(&name, BEYOND_PPM)?;
        }
        self.wait(DRIFTING_MS).await;
        Ok(())
    }

    fn set_rate(&mut self, name: &str, range: std::ops::Range<i64>) -> Result<()> {
        let rate_ppm = self.dice.random_range(range);
        self.recorder.nemesis(&format!("clocks of {name} run {rate_ppm} ppm fast"))?;
        let skew = Skew { rate_ppm, ..self.skew(name)? };
        self.set_clock(name, skew)?;
        self.count("clock-rates", 1);
        self.struck();
        Ok(())
    }

    /// Corrects all clocks.
    pub(super) fn set_clocks_right(&mut self) -> Result<()> {
        if self.inside.is_none() {
            return Ok(());
        }
        self.servers_with_clocks().iter().try_for_each(|name| self.set_clock(name, Skew::default()))
    }
}
