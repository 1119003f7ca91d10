//! The sizes at which a master switches to the code for large clusters.

/// Tests lower these, so that a few servers run the code of hundreds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScaleThresholds {
    /// With more chunkservers, a chunk gets its servers from a few neighbours.
    pub neighbours_above: usize,
    /// How many neighbours are candidates beyond the wanted replicas.
    pub spare_neighbours: usize,
    /// With more chunkservers, the age of their figures matters less than the cost of their heartbeats.
    pub crowded_above: usize,
    /// With more chunkservers, extra heartbeats and reports during a repair would take much of a core.
    pub very_crowded_above: usize,
    /// With more connections, those of new clients get a second runtime. One runtime wakes fewer threads.
    pub second_runtime_above: usize,
}

impl Default for ScaleThresholds {
    fn default() -> Self {
        Self {
            neighbours_above: 32,
            spare_neighbours: 9,
            crowded_above: 50,
            very_crowded_above: 250,
            second_runtime_above: 511,
        }
    }
}

impl ScaleThresholds {
    /// Thresholds at which a cluster acts like one of this many chunkservers, from its third chunkserver or connection on.
    pub fn as_if(chunkservers: usize) -> Self {
        let usual = Self::default();
        let lowered = |threshold| if chunkservers > threshold { 2 } else { threshold };
        Self {
            neighbours_above: lowered(usual.neighbours_above),
            spare_neighbours: if chunkservers > usual.neighbours_above { 1 } else { usual.spare_neighbours },
            crowded_above: lowered(usual.crowded_above),
            very_crowded_above: lowered(usual.very_crowded_above),
            second_runtime_above: lowered(usual.second_runtime_above),
        }
    }
}
