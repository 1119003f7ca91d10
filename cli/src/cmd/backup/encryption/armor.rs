//! Reads the text form of an encrypted file, which `age --armor` writes: lines of Base64 between two marks. The crate
//! `age` has a reader, too, but it refuses what editors and mail programs add.

use std::io::{self, BufRead, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::damaged_error;

const BEGIN: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
const END: &[u8] = b"-----END AGE ENCRYPTED FILE-----";
/// Lines have 64 letters. Editors may add spaces.
const LINE_BYTES_MAX: u64 = 1024;

/// A line without what editors add: spaces, byte order marks, and the zero bytes of UTF-16.
fn letters(line: &[u8]) -> Vec<u8> {
    let ascii: Vec<u8> = line.iter().copied().filter(|byte| byte.is_ascii() && *byte != 0).collect();
    ascii.trim_ascii().to_vec()
}

/// Whether a file with these first bytes is in the text form.
pub(crate) fn is_armored(beginning: &[u8]) -> bool {
    letters(beginning).starts_with(BEGIN)
}

/// Reads the binary form of a file. Damage is an error of the kind `InvalidData`.
pub(crate) struct Dearmored<Source> {
    source: Source,
    line: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<Source: BufRead> Dearmored<Source> {
    pub(crate) fn new(source: Source) -> Self {
        Self { source, line: io::Cursor::default(), has_ended: false }
    }
}

impl<Source: BufRead> Read for Dearmored<Source> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.line.fill_buf()?.is_empty() && !self.has_ended {
            let mut line = Vec::new();
            if self.source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
                return Err(damaged_error("its end is missing"));
            }
            match &letters(&line)[..] {
                BEGIN => {}
                END => self.has_ended = true,
                line => {
                    let bytes = STANDARD.decode(line).map_err(|_| damaged_error("a line is not Base64"))?;
                    self.line = io::Cursor::new(bytes);
                }
            }
        }
        self.line.read(buffer)
    }
}
