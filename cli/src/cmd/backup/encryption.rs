//! Encrypts backups to public keys, and decrypts them, with the crate `age` (docs/develop/decisions/0037).

mod armor;
#[cfg(test)]
pub(crate) mod fuzz;
mod key;
#[cfg(test)]
mod tests;

use std::io::{self, BufRead, Cursor, ErrorKind, Read, Write};
use std::sync::Arc;

use age::DecryptError;
use age::stream::{StreamReader, StreamWriter};
use anyhow::Result;
use parking_lot::Mutex;

pub(crate) use armor::{Dearmored, is_armored};
pub(crate) use key::{PrivateKey, PublicKey};

/// The first bytes of an encrypted file.
pub(crate) const MAGIC: &str = "age-encryption.org/v1\n";
/// Maximum size of a header: enough for a hundred recipients, even with key types other than X25519.
const HEADER_BYTES_MAX: u64 = 256 << 10;
/// The beginning of the last line of a header.
const HEADER_END: &[u8] = b"---";
const UNREADABLE_HEADER: &str = "its header can't be read";

/// What is wrong with an encrypted file, in words for the user.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Damage(&'static str);

fn damaged_error(what: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, Damage(what))
}

/// Replaces the words of `age` for damage with ours. Other errors come from the source of the file, and stay.
fn explain_damage(error: io::Error) -> io::Error {
    let is_explained = error.get_ref().is_some_and(|inner| inner.is::<Damage>());
    if error.kind() == ErrorKind::UnexpectedEof {
        damaged_error("its end is missing")
    } else if error.kind() == ErrorKind::InvalidData && !is_explained {
        damaged_error("a part can't be decrypted")
    } else {
        error
    }
}

/// Collects what `age` writes. It is shared, because `age` returns its writer only at the end of the file.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Output {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encrypts one file piece by piece, so that the caller can write the pieces without blocking.
pub(crate) struct Encryptor {
    writer: StreamWriter<Output>,
    output: Output,
}

impl Encryptor {
    pub(crate) fn new(keys: &[PublicKey]) -> Result<Self> {
        let recipients = keys.iter().map(PublicKey::to_recipient).collect::<Result<Vec<_>>>()?;
        let output = Output::default();
        let writer = age::Encryptor::with_recipients(recipients.into_iter())?.wrap_output(output.clone())?;
        Ok(Self { writer, output })
    }

    /// Takes the next bytes of plaintext, and returns the next bytes of the encrypted file.
    pub(crate) fn encrypt(&mut self, bytes: &[u8]) -> Result<Vec<u8>> {
        self.writer.write_all(bytes)?;
        Ok(self.output.take())
    }

    /// Returns the last bytes of the file.
    pub(crate) fn finish(self) -> Result<Vec<u8>> {
        Ok(self.writer.finish()?.take())
    }
}

/// Reads the content of an encrypted file. Damage is an error of the kind `InvalidData`.
pub(crate) struct Decryptor<Source>(StreamReader<io::Chain<Cursor<Vec<u8>>, Source>>);

impl<Source: BufRead> Decryptor<Source> {
    /// Reads the header. `None` if the file is encrypted to none of these keys.
    pub(crate) fn open(mut source: Source, keys: &[PrivateKey]) -> io::Result<Option<Self>> {
        let file = Cursor::new(read_header(&mut source)?).chain(source);
        let identities = keys.iter().map(PrivateKey::as_identity);
        match age::Decryptor::new_buffered(file).and_then(|file| file.decrypt(identities)) {
            Ok(reader) => Ok(Some(Self(reader))),
            Err(DecryptError::NoMatchingKeys) => Ok(None),
            Err(DecryptError::InvalidMac) => Err(damaged_error("its header was changed")),
            Err(DecryptError::Io(error)) => Err(explain_damage(error)),
            Err(_) => Err(damaged_error(UNREADABLE_HEADER)),
        }
    }
}

impl<Source: BufRead> Read for Decryptor<Source> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(explain_damage)
    }
}

/// Reads the lines of the header. `age` would read them without a limit.
fn read_header(source: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut source = source.take(HEADER_BYTES_MAX);
    let mut header = Vec::new();
    loop {
        let start = header.len();
        source.read_until(b'\n', &mut header)?;
        let line = &header[start..];
        if !line.ends_with(b"\n") {
            return Err(damaged_error(UNREADABLE_HEADER));
        } else if line.starts_with(HEADER_END) {
            return Ok(header);
        }
    }
}
