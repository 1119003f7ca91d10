//! Adds up where an operation has waited. Its calls run side by side, so waits that overlap count once.

use std::time::Duration;

use gfs_types::pb::{Place, TimeSpent};

use super::to_micros;

/// Maximum number of separate waits that are remembered. Older ones become sums.
const PIECES_MAX: usize = 64;
/// Maximum number of places. The ones with the least time are forgotten.
const PLACES_MAX: usize = 32;

/// A place, and the process that it belongs to: see [`TimeSpent`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct WaitSite {
    pub(super) place: Place,
    pub(super) at: String,
    pub(super) peer: String,
}

impl WaitSite {
    pub(super) fn local(place: Place) -> Self {
        Self { place, at: String::new(), peer: String::new() }
    }
    pub(super) fn with_time(self, time: Duration) -> TimeSpent {
        TimeSpent::new(self.place, self.at, self.peer, to_micros(time))
    }
}

/// One wait. Times count from the beginning of the operation.
#[derive(Debug)]
struct Piece {
    /// `None` stands for all places together.
    site: Option<WaitSite>,
    start: Duration,
    end: Duration,
    /// The sum of earlier waits at this site.
    earlier: Duration,
}

impl Piece {
    fn time(&self) -> Duration {
        self.end.saturating_sub(self.start) + self.earlier
    }
}

/// The waits in the order of their ends. Those of one site don't overlap.
#[derive(Debug, Default)]
pub(super) struct Waits(Vec<Piece>);

impl Waits {
    /// Adds a wait that has just ended, and the places that share its time.
    pub(super) fn add(
        &mut self,
        end: Duration,
        whole: Duration,
        shares: impl IntoIterator<Item = (WaitSite, Duration)>,
    ) {
        self.cover(None, end, whole);
        for (site, time) in shares.into_iter().filter(|(_, time)| !time.is_zero()) {
            self.cover(Some(site), end, time);
        }
        if self.0.len() > PIECES_MAX {
            self.fold();
        }
    }

    fn cover(&mut self, site: Option<WaitSite>, end: Duration, time: Duration) {
        let mut new = Piece { site, start: end.saturating_sub(time), end, earlier: Duration::ZERO };
        let start = new.start;
        self.0.retain(|old| {
            let overlaps = old.end >= start && old.site == new.site;
            if overlaps {
                (new.start, new.end) = (new.start.min(old.start), new.end.max(old.end));
                new.earlier += old.earlier;
            }
            !overlaps
        });
        self.0.push(new);
    }

    /// Leaves one piece for each site.
    fn fold(&mut self) {
        let mut folded: Vec<Piece> = Vec::new();
        for piece in self.0.drain(..).rev() {
            match folded.iter_mut().find(|later| later.site == piece.site) {
                Some(later) => later.earlier += piece.time(),
                None => folded.push(piece),
            }
        }
        folded.sort_by_key(|piece| (piece.site.is_some(), std::cmp::Reverse(piece.time())));
        folded.truncate(PLACES_MAX);
        self.0 = folded;
    }

    /// For how long the operation has waited anywhere.
    pub(super) fn total(&self) -> Duration {
        self.0.iter().filter(|piece| piece.site.is_none()).map(Piece::time).sum()
    }

    /// The time of each site.
    pub(super) fn sums(&self) -> Vec<(WaitSite, Duration)> {
        let mut sums = Vec::new();
        for piece in &self.0 {
            if let Some(site) = &piece.site {
                add_to_sums(&mut sums, site, piece.time());
            }
        }
        sums
    }
}

pub(super) fn add_to_sums(sums: &mut Vec<(WaitSite, Duration)>, site: &WaitSite, time: Duration) {
    match sums.iter_mut().find(|(known, _)| known == site) {
        Some((_, sum)) => *sum += time,
        None => sums.push((site.clone(), time)),
    }
}
