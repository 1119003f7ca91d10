//! The file `health` of a data directory: its error counts, its drain, and the position of its scrubber. No replica
//! depends on it, and older releases ignore it. It fits in one sector, and is overwritten in place.
//!
//! ```text
//!  0 magic "GFSHEALT"   8 format   12 crc32 of all that follows
//! 16 flags (1 draining, 2 failing, 4 requested), then the other fields in their order; 8 bytes each, little endian
//! ```

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};
use gfs_proto::id::ChunkHandle;
use gfs_proto::time::UnixMs;

use crate::store::files::{Files, Open, open_if_listed};

const NAME: &str = "health";
const MAGIC: [u8; 8] = *b"GFSHEALT";
const FORMAT: u32 = 1;
const NUMBERS: usize = 13;
const BYTES: usize = 16 + 8 * NUMBERS;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct HealthRecord {
    pub(crate) is_draining: bool,
    pub(crate) is_failing: bool,
    pub(crate) io_errors: u64,
    pub(crate) checksum_errors: u64,
    pub(crate) recent: RecentErrors,
    pub(crate) scrub: ScrubPosition,
}

/// The errors of up to a day, from the first of them on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RecentErrors {
    pub(crate) since: UnixMs,
    pub(crate) corrupt_replicas: u64,
    /// Number of minutes with errors, and the start of the last one.
    pub(crate) minutes: u64,
    pub(crate) last_minute: UnixMs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ScrubPosition {
    /// The next byte to verify. If the chunk is gone, the pass goes on with the next one.
    pub(crate) handle: ChunkHandle,
    pub(crate) offset: u32,
    pub(crate) verified_bytes: u64,
    /// 0 until the running pass has begun.
    pub(crate) began_at: UnixMs,
    pub(crate) last_began_at: UnixMs,
    pub(crate) last_ended_at: UnixMs,
    /// Whether an operator has started the running pass.
    pub(crate) is_requested: bool,
}

impl HealthRecord {
    /// A file that is missing, damaged or unreadable counts as that of a new disk.
    pub(crate) fn load(files: &dyn Files, directory: &Path) -> Self {
        let mut bytes = [0; BYTES];
        let read = open_if_listed(files, directory, NAME)
            .and_then(|file| file.map(|file| file.read_at(&mut bytes, 0)).transpose());
        if matches!(read, Ok(None | Some(0))) {
            return Self::default();
        }
        Self::decode(&bytes).unwrap_or_else(|| {
            tracing::warn!(disk = %directory.display(), "can't read the file `health`: error counts and scrubbing start over, and any drain of this disk is cancelled");
            Self::default()
        })
    }

    pub(crate) fn save(&self, files: &dyn Files, directory: &Path, syncs: bool) -> io::Result<()> {
        let file = files.open(&directory.join(NAME), Open::Create)?;
        file.write_at(&self.encode(), 0)?;
        if syncs { file.sync_all().and_then(|()| files.sync_directory(directory)) } else { Ok(()) }
    }

    fn encode(&self) -> Vec<u8> {
        let Self { recent, scrub, .. } = self;
        let numbers: [u64; NUMBERS] = [
            u64::from(self.is_draining)
                | u64::from(self.is_failing) << 1
                | u64::from(scrub.is_requested) << 2,
            self.io_errors,
            self.checksum_errors,
            recent.since.raw(),
            recent.corrupt_replicas,
            recent.minutes,
            recent.last_minute.raw(),
            scrub.handle.raw(),
            scrub.offset.into(),
            scrub.verified_bytes,
            scrub.began_at.raw(),
            scrub.last_began_at.raw(),
            scrub.last_ended_at.raw(),
        ];
        let body: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(FORMAT);
        bytes.put_u32_le(crc32fast::hash(&body));
        bytes.extend(body);
        bytes
    }

    fn decode(bytes: &[u8; BYTES]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(&MAGIC)?;
        if rest.get_u32_le() != FORMAT || rest.get_u32_le() != crc32fast::hash(rest) {
            return None;
        }
        let mut next = || rest.get_u64_le();
        let flags = next();
        Some(Self {
            is_draining: flags & 1 != 0,
            is_failing: flags & 2 != 0,
            io_errors: next(),
            checksum_errors: next(),
            recent: RecentErrors {
                since: UnixMs::from_raw(next()),
                corrupt_replicas: next(),
                minutes: next(),
                last_minute: UnixMs::from_raw(next()),
            },
            scrub: ScrubPosition {
                handle: ChunkHandle::from_raw(next()),
                offset: u32::try_from(next()).ok()?,
                verified_bytes: next(),
                began_at: UnixMs::from_raw(next()),
                last_began_at: UnixMs::from_raw(next()),
                last_ended_at: UnixMs::from_raw(next()),
                is_requested: flags & 4 != 0,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_stay_as_they_are_and_each_is_checked() {
        let mut bytes = b"GFSHEALT\x01\0\0\0CRC!".to_vec();
        bytes.extend([5, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12].into_iter().flat_map(u64::to_le_bytes));
        let crc = crc32fast::hash(&bytes[16..]);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        let bytes: [u8; BYTES] = bytes.try_into().unwrap();
        let at = UnixMs::from_raw;
        let record = HealthRecord {
            is_draining: true,
            is_failing: false,
            io_errors: 1,
            checksum_errors: 2,
            recent: RecentErrors { since: at(3), corrupt_replicas: 4, minutes: 5, last_minute: at(6) },
            scrub: ScrubPosition {
                handle: ChunkHandle::from_raw(7),
                offset: 8,
                verified_bytes: 9,
                began_at: at(10),
                last_began_at: at(11),
                last_ended_at: at(12),
                is_requested: true,
            },
        };
        assert_eq!((HealthRecord::decode(&bytes), record.encode()), (Some(record), bytes.to_vec()));
        for index in 0..BYTES {
            let mut damaged = bytes;
            damaged[index] ^= 1;
            assert_eq!(HealthRecord::decode(&damaged), None, "{index}");
        }
    }
}
