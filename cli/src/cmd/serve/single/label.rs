//! The label of a drive: the file `drive-label`, which says to which store the drive belongs, and at which position.
//!
//! ```text
//! gfs drive label 1
//! store 8e2f..           the id of the cluster
//! drive 2                its position, which decides on its ports, and on whether it has a master
//! depths 0 0 0 -         for each drive of the store: how far below the root of its file system it was; `-` if unknown
//! crc32 1c291ca3         of the lines above
//! ```

use std::fs;
use std::path::Path;

use gfs_proto::id::ClusterId;

pub(super) const FILE_NAME: &str = "drive-label";
const HEADING: &str = "gfs drive label 1";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Label {
    pub(super) store: ClusterId,
    /// The drive's position in the store, counted from 1.
    pub(super) number: usize,
    /// For each position, how far that drive was below the root of its file system (see `mounts.rs`).
    pub(super) depths: Vec<Option<usize>>,
}

impl Label {
    /// `None` if the file is missing, can't be read, or is damaged.
    pub(super) fn read(file: &Path) -> Option<Self> {
        Self::parse(&fs::read_to_string(file).ok()?)
    }

    pub(super) fn to_text(&self) -> String {
        let depths: Vec<String> =
            self.depths.iter().map(|depth| depth.map_or("-".to_owned(), |it| it.to_string())).collect();
        let lines =
            format!("{HEADING}\nstore {}\ndrive {}\ndepths {}\n", self.store, self.number, depths.join(" "));
        format!("{lines}crc32 {:08x}\n", crc32fast::hash(lines.as_bytes()))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let label = Self {
            store: ClusterId::from_hex(field("store ")?)?,
            number: field("drive ")?.parse().ok()?,
            depths: field("depths ")?.split(' ').map(|depth| depth.parse().ok()).collect(),
        };
        // This also compares the checksum.
        (label.to_text() == text && (1..=label.depths.len()).contains(&label.number)).then_some(label)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label() -> Label {
        Label { store: ClusterId::from_bytes([7; 16]), number: 2, depths: vec![Some(0), Some(1), None] }
    }

    #[test]
    fn label_keeps_its_golden_bytes() {
        expect_test::expect![[r#"
            gfs drive label 1
            store 07070707070707070707070707070707
            drive 2
            depths 0 1 -
            crc32 e8303eca
        "#]]
        .assert_eq(&label().to_text());
        assert_eq!(Label::parse(&label().to_text()), Some(label()));
    }

    #[test]
    fn any_flipped_bit_makes_a_label_invalid() {
        let text = label().to_text().into_bytes();
        for bit in 0..8 * text.len() {
            let mut damaged = text.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Label::parse(&String::from_utf8_lossy(&damaged)), None, "bit {bit}");
        }
    }
}
