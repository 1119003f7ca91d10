//! Methods of the messages in `trails.proto`.

use crate::pb::{Place, TimeSpent, TrailNote};

impl TrailNote {
    /// How slow spans are ranked: by their slowest call. A large transfer takes long without being slow.
    pub fn slowness_us(&self) -> u64 {
        if self.is_operation { self.slowest_call_us } else { self.took_us }
    }
}

impl TimeSpent {
    /// For `gfs-transport`, which can't write a literal of this type.
    #[doc(hidden)]
    #[inline]
    pub fn new(place: Place, at: String, peer: String, time_us: u64) -> Self {
        Self { place: place.into(), at, peer, time_us }
    }
}
