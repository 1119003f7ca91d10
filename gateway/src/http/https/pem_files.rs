//! The operator's certificate and its key, from files in PEM.

use std::path::{Path, PathBuf};

use gfs_client::fs::Cause;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tokio::io::AsyncReadExt;

/// Size limit of a PEM file. A real certificate chain has only a few KiB.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, PartialEq, Eq)]
struct Contents {
    chain: String,
    key: String,
}

pub(super) struct CertificateFiles {
    chain: PathBuf,
    key: PathBuf,
    /// The result of the last read, so that a failure is reported once.
    seen: Result<Contents, Cause>,
}

impl CertificateFiles {
    pub(super) async fn load(chain: &Path, key: &Path) -> Result<(Self, CertifiedKey), Cause> {
        let files = Self { chain: chain.to_owned(), key: key.to_owned(), seen: read_both(chain, key).await };
        let first = files.parse()?;
        Ok((files, first))
    }

    /// Returns the certificate if the files have changed. Compares their contents, not their times: renewal tools
    /// may only replace a symbolic link, or keep the modification time.
    pub(super) async fn load_if_changed(&mut self) -> Result<Option<CertifiedKey>, Cause> {
        let found = read_both(&self.chain, &self.key).await;
        if found == self.seen {
            return Ok(None);
        }
        self.seen = found;
        self.parse().map(Some)
    }

    /// Parses the chain and the key. Drops the parser's errors, because they quote the file, which may hold the key.
    fn parse(&self) -> Result<CertifiedKey, Cause> {
        let contents = self.seen.as_ref().map_err(Clone::clone)?;
        let chain = CertificateDer::pem_slice_iter(contents.chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let mut chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| {
            file_error(
                &self.chain,
                "it holds no certificate in PEM format (-----BEGIN CERTIFICATE-----), or a certificate in it is damaged",
            )
        })?;
        let key = PrivateKeyDer::from_pem_slice(contents.key.as_bytes()).map_err(|_| {
            let is_encrypted = contents.key.contains("ENCRYPTED");
            let what = match is_encrypted {
                true => "the key has a password: `openssl pkey -in FILE -out NEW` removes it",
                false => "it holds no private key in PEM format: give your key's file to --tls-key",
            };
            file_error(&self.key, what)
        })?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| {
            file_error(&self.key, "the key must be RSA (2048 to 4096 bits), P-256, P-384 or Ed25519")
        })?;
        // Find the gateway's certificate by its key: some CAs put their own first in the chain.
        let has_key = |one: &CertificateDer<'static>| {
            CertifiedKey::new(vec![one.clone()], key.clone()).keys_match().is_ok()
        };
        let own = chain.iter().position(has_key).ok_or_else(|| {
            file_error(
                &self.chain,
                &format!("no certificate (X.509 v3) in this file fits the key in {}", self.key.display()),
            )
        })?;
        chain[..=own].reverse();
        Ok(CertifiedKey::new(chain, key))
    }
}

fn file_error(file: &Path, what: &str) -> Cause {
    Cause::bad_argument(format!("{}: {what}", file.display()))
}

async fn read_both(chain: &Path, key: &Path) -> Result<Contents, Cause> {
    Ok(Contents { chain: read_pem(chain).await?, key: read_pem(key).await? })
}

/// The text of a file, without what editors add: a byte order mark, indentation, carriage returns.
async fn read_pem(file: &Path) -> Result<String, Cause> {
    let mut bytes = Vec::new();
    let read =
        async { tokio::fs::File::open(file).await?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).await };
    read.await.map_err(|error| file_error(file, &error.to_string()))?;
    // Split an END and a BEGIN line that `cat` has joined, because the first file had no final line break.
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "").replace("----------", "-----\n-----");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}
