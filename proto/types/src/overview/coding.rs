//! Totals and status messages of erasure coding.

use crate::pb::{CodingEstimate, CodingOverview, CodingWait};
use crate::text::{count_of, show_bytes};

impl CodingOverview {
    /// The space that the shards take less than replicas would.
    pub fn saved_bytes(&self) -> u64 {
        self.replicated_bytes.saturating_sub(self.stored_bytes)
    }

    /// The totals of two groups of masters together.
    #[must_use]
    pub fn plus(mut self, other: &Self) -> Self {
        self.counted &= other.counted;
        self.chunks = self.chunks.saturating_add(other.chunks);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.stored_bytes = self.stored_bytes.saturating_add(other.stored_bytes);
        self.replicated_bytes = self.replicated_bytes.saturating_add(other.replicated_bytes);
        for wait in &other.waiting {
            match self.waiting.iter_mut().find(|known| known.reason == wait.reason) {
                Some(known) => known.chunks = known.chunks.saturating_add(wait.chunks),
                None => self.waiting.push(wait.clone()),
            }
        }
        self
    }

    /// What is coded and what that saves, in one line.
    pub fn describe(&self) -> String {
        if !self.counted {
            return "the leader is still counting".to_owned();
        }
        let [bytes, stored, saved] = [self.bytes, self.stored_bytes, self.saved_bytes()].map(show_bytes);
        format!("{bytes} in {} take {stored}; {saved} saved", count_of(self.chunks, "coded chunk"))
    }
}

impl CodingWait {
    /// The number of chunks and their reason, in one line.
    pub fn describe(&self) -> String {
        format!("{}: {}", count_of(self.chunks, "chunk"), self.text)
    }
}

impl CodingEstimate {
    /// The space that the code would free.
    pub fn saved_bytes(&self) -> u64 {
        self.present_bytes.saturating_sub(self.estimated_bytes)
    }

    /// The estimate for the files of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            codable_chunks: self.codable_chunks.saturating_add(other.codable_chunks),
            coded_chunks: self.coded_chunks.saturating_add(other.coded_chunks),
            short_chunks: self.short_chunks.saturating_add(other.short_chunks),
            safer_chunks: self.safer_chunks.saturating_add(other.safer_chunks),
            bytes: self.bytes.saturating_add(other.bytes),
            present_bytes: self.present_bytes.saturating_add(other.present_bytes),
            estimated_bytes: self.estimated_bytes.saturating_add(other.estimated_bytes),
        }
    }
}
