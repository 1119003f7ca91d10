//! Half of all seeds make their few servers run the code for large clusters, in fault runs and in the simulation.

/// Sizes above each threshold of the masters (`ScaleThresholds`), in turn with the real size.
const SCALES: [Option<usize>; 6] = [None, None, Some(100), Some(40), None, Some(1000)];

/// The number of chunkservers for which the masters of this seed act; `None` for the real number.
pub fn scale_of_seed(seed: u64) -> Option<usize> {
    SCALES[usize::try_from(seed % SCALES.len() as u64).unwrap_or_default()]
}
