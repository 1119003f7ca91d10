//! Encrypts backups to public keys, in version 1 of the format of the program `age` (<https://c2sp.org/age>).
//!
//! ```text
//! file    := "age-encryption.org/v1\n" stanza+ "--- " base64(mac) "\n" nonce(16) segment+
//! stanza  := "-> X25519 " base64(share) "\n" base64(file key, sealed for one public key) "\n"
//! segment := ChaCha20-Poly1305 of 64 KiB; the last one may be shorter, and its nonce marks it
//! ```

mod armor;
#[cfg(test)]
pub(crate) mod fuzz;
mod key;
#[cfg(test)]
mod tests;

use std::io::{self, BufRead, Read};

use anyhow::{Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::{hkdf, hmac};

pub(crate) use armor::{Dearmored, is_armored};
pub(crate) use key::{PrivateKey, PublicKey};

pub(crate) const MAGIC: &str = "age-encryption.org/v1\n";
const STANZA_START: &str = "-> X25519 ";
const HEADER_END: &str = "---";
/// Maximum size of a header: enough for a hundred recipients, even with key types other than X25519.
const HEADER_BYTES_MAX: u64 = 256 << 10;
const SEGMENT_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// The secret from which a file's header MAC key and payload key are derived.
type FileKey = [u8; 16];

fn random_bytes<const COUNT: usize>() -> Result<[u8; COUNT]> {
    let random = ring::rand::SystemRandom::new();
    let mut bytes = [0; COUNT];
    ring::rand::SecureRandom::fill(&random, &mut bytes).map_err(|_| anyhow!("no random numbers"))?;
    Ok(bytes)
}

fn damaged_error(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn derive_cipher(secret: &[u8], salt: &[u8], purpose: &str) -> io::Result<LessSafeKey> {
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
    let purpose = [purpose.as_bytes()];
    let key = extracted.expand(&purpose, &CHACHA20_POLY1305).map_err(|_| io::Error::other("HKDF failed"))?;
    Ok(LessSafeKey::new(UnboundKey::from(key)))
}

fn derive_header_key(file_key: &FileKey) -> io::Result<hmac::Key> {
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(file_key);
    let key =
        extracted.expand(&[b"header"], hmac::HMAC_SHA256).map_err(|_| io::Error::other("HKDF failed"))?;
    Ok(key.into())
}

/// The cipher that encrypts the file key for `recipient`. `share` is the sender's ephemeral public key.
fn derive_stanza_cipher(shared: &[u8], share: &PublicKey, recipient: &PublicKey) -> io::Result<LessSafeKey> {
    derive_cipher(shared, &[share.bytes(), recipient.bytes()].concat(), "age-encryption.org/v1/X25519")
}

fn stanza_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn encode_stanza(file_key: &FileKey, recipient: &PublicKey) -> Result<String> {
    let once = PrivateKey::generate()?;
    let shared = once.shared_secret(recipient).ok_or_else(|| anyhow!("{recipient} is no usable key"))?;
    let mut sealed = file_key.to_vec();
    derive_stanza_cipher(&shared, once.public_key(), recipient)?
        .seal_in_place_append_tag(stanza_nonce(), Aad::empty(), &mut sealed)
        .map_err(|_| anyhow!("encryption failed"))?;
    Ok(format!("{STANZA_START}{}\n{}\n", BASE64.encode(once.public_key().bytes()), BASE64.encode(sealed)))
}

/// Decrypts the file key from a stanza (one recipient's two header lines). `None` if the stanza is not for `key`.
fn open_stanza(first_line: &str, second_line: &str, key: &PrivateKey) -> Option<FileKey> {
    let share = PublicKey::from_bytes(&BASE64.decode(first_line.strip_prefix(STANZA_START)?).ok()?)?;
    let cipher = derive_stanza_cipher(&key.shared_secret(&share)?, &share, key.public_key()).ok()?;
    let mut sealed = BASE64.decode(second_line).ok()?;
    FileKey::try_from(&*cipher.open_in_place(stanza_nonce(), Aad::empty(), &mut sealed).ok()?).ok()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Inner = 0,
    Last = 1,
}

/// Encrypts or decrypts the segments of one file, in order.
struct Segments {
    cipher: LessSafeKey,
    count: u64,
}

impl Segments {
    fn new(file_key: &FileKey, nonce: &[u8; 16]) -> io::Result<Self> {
        Ok(Self { cipher: derive_cipher(file_key, nonce, "payload")?, count: 0 })
    }

    fn next_nonce(&mut self, place: Place) -> Nonce {
        let mut nonce = [0; 12];
        nonce[3..11].copy_from_slice(&self.count.to_be_bytes());
        nonce[11] = place as u8;
        self.count += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Encrypts one file piece by piece.
pub(crate) struct Encryptor {
    segments: Segments,
    /// Plaintext of the current segment. It is encrypted only once we know whether it is the last segment.
    plain: Vec<u8>,
    /// Bytes of the encrypted file that the next `encrypt` or `finish` returns.
    output: Vec<u8>,
}

impl Encryptor {
    pub(crate) fn new(recipients: &[PublicKey]) -> Result<Self> {
        let file_key: FileKey = random_bytes()?;
        let stanzas = recipients.iter().map(|recipient| encode_stanza(&file_key, recipient));
        let header = format!("{MAGIC}{}{HEADER_END}", stanzas.collect::<Result<String>>()?);
        let mac = BASE64.encode(hmac::sign(&derive_header_key(&file_key)?, header.as_bytes()));
        let nonce = random_bytes()?;
        let output = [format!("{header} {mac}\n").as_bytes(), &nonce].concat();
        Ok(Self { segments: Segments::new(&file_key, &nonce)?, plain: Vec::new(), output })
    }

    /// Takes the next bytes of plaintext, and returns the next bytes of the encrypted file.
    pub(crate) fn encrypt(&mut self, mut bytes: &[u8]) -> Result<Vec<u8>> {
        while !bytes.is_empty() {
            if self.plain.len() == SEGMENT_BYTES {
                self.seal_segment(Place::Inner)?;
            }
            let (fitting, rest) = bytes.split_at(bytes.len().min(SEGMENT_BYTES - self.plain.len()));
            self.plain.extend_from_slice(fitting);
            bytes = rest;
        }
        Ok(std::mem::take(&mut self.output))
    }

    /// Returns the last bytes of the file.
    pub(crate) fn finish(mut self) -> Result<Vec<u8>> {
        self.seal_segment(Place::Last)?;
        Ok(self.output)
    }

    fn seal_segment(&mut self, place: Place) -> Result<()> {
        let nonce = self.segments.next_nonce(place);
        let sealed = self.segments.cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut self.plain);
        sealed.map_err(|_| anyhow!("encryption failed"))?;
        self.output.append(&mut self.plain);
        Ok(())
    }
}

/// Reads the content of an encrypted file. Damage is an error of the kind `InvalidData`.
pub(crate) struct Decryptor<Source> {
    source: Source,
    segments: Segments,
    plain: io::Cursor<Vec<u8>>,
    place: Place,
}

impl<Source: BufRead> Decryptor<Source> {
    /// Reads the header. `None` if the file is encrypted to none of these keys.
    pub(crate) fn open(mut source: Source, keys: &[PrivateKey]) -> io::Result<Option<Self>> {
        let (header, mac) = read_header(&mut source)?;
        let mut pairs = header.lines().zip(header.lines().skip(1));
        let found =
            pairs.find_map(|(first, second)| keys.iter().find_map(|key| open_stanza(first, second, key)));
        let Some(file_key) = found else { return Ok(None) };
        hmac::verify(&derive_header_key(&file_key)?, header.as_bytes(), &mac)
            .map_err(|_| damaged_error("its header was changed"))?;
        let mut nonce = Vec::new();
        source.by_ref().take(16).read_to_end(&mut nonce)?;
        let nonce = nonce.try_into().map_err(|_| damaged_error("its end is missing"))?;
        let segments = Segments::new(&file_key, &nonce)?;
        Ok(Some(Self { source, segments, plain: io::Cursor::default(), place: Place::Inner }))
    }

    fn open_segment(&mut self) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(SEGMENT_BYTES + TAG_BYTES);
        self.source.by_ref().take((SEGMENT_BYTES + TAG_BYTES) as u64).read_to_end(&mut bytes)?;
        let place = if self.source.fill_buf()?.is_empty() { Place::Last } else { Place::Inner };
        let nonce = self.segments.next_nonce(place);
        let opened = self.segments.cipher.open_in_place(nonce, Aad::empty(), &mut bytes);
        let length = opened.map_err(|_| damaged_error("a part can't be decrypted"))?.len();
        bytes.truncate(length);
        self.plain = io::Cursor::new(bytes);
        self.place = place;
        Ok(())
    }
}

impl<Source: BufRead> Read for Decryptor<Source> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.plain.fill_buf()?.is_empty() && self.place == Place::Inner {
            self.open_segment()?;
        }
        self.plain.read(buffer)
    }
}

/// The text that the MAC covers, and the MAC.
fn read_header(source: &mut impl BufRead) -> io::Result<(String, Vec<u8>)> {
    let unreadable = || damaged_error("its header can't be read");
    let mut source = source.take(HEADER_BYTES_MAX);
    let mut header = String::new();
    loop {
        let mut line = Vec::new();
        source.read_until(b'\n', &mut line)?;
        let line = String::from_utf8(line).ok().filter(|line| line.ends_with('\n')).ok_or_else(unreadable)?;
        if let Some(mac) = line.strip_prefix(HEADER_END) {
            let mac = mac.strip_prefix(' ').and_then(|mac| BASE64.decode(mac.strip_suffix('\n')?).ok());
            let mac = mac.filter(|_| header.starts_with(MAGIC)).ok_or_else(unreadable)?;
            return Ok((header + HEADER_END, mac));
        }
        header += &line;
    }
}
