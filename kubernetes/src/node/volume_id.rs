//! The name of a volume: the `volumeHandle` of its PersistentVolume.

use std::fmt;

use tonic::Status;

/// The limit of the CSI specification for a string.
const BYTES_MAX: usize = 128;

/// Safe as the name of a file, and as the value of a metric's label.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct VolumeId(String);

impl VolumeId {
    pub(crate) fn parse(text: &str) -> Result<Self, Status> {
        let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
        if is_plain
            && text.len() <= BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        {
            return Ok(Self(text.to_owned()));
        }
        Err(Status::invalid_argument(format!(
            "{text:?} is not a valid volumeHandle: use up to {BYTES_MAX} letters, digits and ._-, and begin with a letter or digit"
        )))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handle_cannot_name_another_directory() {
        for wrong in ["", ".", "..", "a/b", "/a", "-a", "a\"", "ä", &"a".repeat(129)] {
            assert!(VolumeId::parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(VolumeId::parse("pvc-1.a_B").unwrap().as_str(), "pvc-1.a_B");
    }
}
