//! The fuzz target for what `gfs standby` stores.

use std::fmt::Debug;

use gfs_proto::standby::Freshness;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::records::{self, Manifest, Promotion};
use super::retentions::Protection;
use super::store::number_of_next_copy;

/// Any record, attribute or name of a copy is refused, or can be used and is the same after it was stored again.
pub(crate) fn standby(data: &[u8]) {
    read_back::<Promotion>(data);
    if let Some(manifest) = read_back::<Manifest>(data) {
        assert!(manifest.next_generation().ok().is_none_or(|next| next > manifest.generation));
        assert_eq!(manifest.taken_ms(0).is_some(), manifest.missing.is_empty());
        let versioned = manifest.directories.iter().flat_map(|directory| &directory.versioned);
        for lock in versioned.filter_map(|directory| directory.lock) {
            let _usable = lock.to_object_lock();
        }
    }
    if let Some(protection) = Protection::decode(data) {
        assert_eq!(Protection::decode(protection.encode().as_bytes()), Some(protection));
    }
    if let Some(freshness) = Freshness::parse(data) {
        assert_eq!(Freshness::parse(freshness.to_string().as_bytes()), Some(freshness));
    }
    let names: Vec<String> = String::from_utf8_lossy(data).split('/').map(str::to_owned).collect();
    if let Ok(number) = number_of_next_copy(&names) {
        assert!(!names.iter().any(|name| name.starts_with(&format!("{number:08}-"))), "the number is taken");
    }
}

fn read_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) -> Option<T> {
    let record: T = records::decode(data).ok()?;
    assert_eq!(records::decode::<T>(&records::encode(&record).unwrap()).unwrap(), record);
    Some(record)
}
