//! Fuzz target `health`: the file `health` of a disk has any bytes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gfs_fuzz::Dice;
use gfs_proto::random::SeededRandom;
use gfs_proto::time::UnixMs;
use gfs_proto::work::Workers;

use super::image::{self, images};
use super::machine_with;
use crate::store::formats::health::HealthRecord;
use crate::store::{Options, Store};

/// The first number has the flags. A later release may define the other bits.
const KNOWN_FLAGS: u64 = 0b111;
const NUMBERS: usize = 13;
/// The position of the scrubber's offset among the numbers. It has only 32 bits.
const OFFSET: usize = 8;
/// Enough for the scrubber to end a pass and begin the next one.
const SCRUB_STEPS: usize = 3;

/// A file counts as that of a new disk, or is written back as it was. A store opens and scrubs with any values.
pub(crate) fn health(data: &[u8]) {
    let (record, written) = load_and_save(data);
    // A short file is read as if zeros followed. The comparison begins behind the flags.
    let is_as_read = data.iter().chain(std::iter::repeat(&0)).zip(&written).skip(24).all(|(a, b)| a == b);
    assert!(is_as_read || record == HealthRecord::default(), "a damaged file was accepted");

    // Random changes hardly ever pass the checksum, so also supply that.
    let mut dice = Dice::new(data);
    let mut numbers = [(); NUMBERS].map(|()| dice.number());
    let file = file_of(numbers);
    let (record, written) = load_and_save(&file);
    numbers[0] &= KNOWN_FLAGS;
    assert_eq!(written, file_of(if numbers[OFFSET] <= u32::MAX.into() { numbers } else { [0; NUMBERS] }));
    let mut damaged = file.clone();
    damaged[dice.index(file.len())] ^= dice.byte().max(1);
    assert_eq!(load_and_save(&damaged).0, HealthRecord::default(), "a damaged file was accepted");
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_time().build() else { return };
    runtime.block_on(async { run_store(file, &record, &mut dice) });
}

fn file_of(numbers: [u64; NUMBERS]) -> Vec<u8> {
    let body = numbers.map(u64::to_le_bytes).concat();
    [b"GFSHEALT\x01\0\0\0".as_slice(), &crc32fast::hash(&body).to_le_bytes(), &body].concat()
}

/// The record of this file, and the file of that record.
fn load_and_save(file: &[u8]) -> (HealthRecord, Vec<u8>) {
    let directory = Path::new("/disk");
    let record = HealthRecord::load(&machine_with(&[("health".into(), file.to_vec())].into()), directory);
    let other = machine_with(&[("health".into(), Vec::new())].into());
    assert!(record.save(&other, directory, false).is_ok());
    (record, other.file_content(&directory.join("health")).unwrap_or_default())
}

fn run_store(file: Vec<u8>, record: &HealthRecord, dice: &mut Dice<'_>) {
    let mut files = images()[1].files.clone();
    files.insert("health".into(), file);
    let options = Options { workers: Workers::Inline(Arc::new(Duration::default)), ..image::options() };
    let machine = Arc::new(machine_with(&files));
    let store = Store::open(&[PathBuf::from("/disk")], options, machine, &SeededRandom::new(1));
    assert!(store.is_ok(), "the file keeps a disk from opening");
    let Ok(store) = store else { return };
    assert_eq!(store.is_being_emptied(0), record.is_draining || record.is_failing);
    let period = Duration::from_secs(1 + dice.below(256));
    for _ in 0..SCRUB_STEPS {
        let now = UnixMs::from_raw(dice.number());
        assert!(store.scrub_disk(0, now, period).is_ok() && store.look_after_disk(0, now).is_ok());
        let health = store.disk_reports(now, period).pop().and_then(|(_, health)| health).unwrap_or_default();
        assert_eq!((health.io_errors, health.checksum_errors), (record.io_errors, record.checksum_errors));
    }
}
