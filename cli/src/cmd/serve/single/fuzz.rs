//! The fuzz target for what `gfs single` reads about its drives.

use std::path::Path;

use super::label::Label;
use super::mounts::depth_in;

/// A label is refused, or has a position among its drives and is written as it was. Any list of mounts can be searched.
pub(crate) fn drives(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    // Random changes hardly ever pass the checksum, so also supply that.
    let checked = format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()));
    for text in [&*text, &checked] {
        if let Some(label) = Label::parse(text) {
            assert_eq!(label.to_text(), text);
            assert!(label.depths.get(label.number - 1).is_some());
        }
    }
    let path = Path::new("/data/my disk");
    assert!(depth_in(&text, path).is_none_or(|depth| depth <= path.components().count() + text.len()));
}
