//! The fuzz target for access files.

use gfs_fuzz::Dice;

use super::cluster::Cluster;
use super::format::{AccessFile, Secrets, render};
use super::plan::{LeftOut, Plan};
use super::tests::example;

/// Any file is refused, or is written and read again without a change. Random bytes are rarely TOML, so they also damage
/// the manual's example.
pub(crate) fn access_files(data: &[u8]) {
    let mut dice = Dice::new(data);
    let mut damaged = example().into_bytes();
    let at = dice.index(damaged.len());
    damaged.splice(at..=at, dice.bytes(4).iter().copied());
    for bytes in [data, &damaged] {
        let Ok(file) = AccessFile::parse(String::new(), bytes, "/b", None) else { continue };
        let text = render(&file.description, "/b", Secrets::Include);
        let again = AccessFile::parse(String::new(), text.as_bytes(), "/b", None).unwrap();
        assert_eq!(again.description, file.description, "{text}");
        drop(Plan::new(&file.description, &Cluster::default(), LeftOut::Remove));
    }
}
