//! The fuzz target for encrypted backups and their keys.

use std::io::{BufRead, BufReader, ErrorKind, Read};

use gfs_fuzz::{Change, Dice, mutated};

use super::tests::{armor, encrypt};
use super::{Dearmored, Decryptor, Encryptor, PrivateKey, PublicKey};

/// `None` if the file is refused.
fn open(file: impl BufRead, key: &PrivateKey) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    let opened = Decryptor::open(file, std::slice::from_ref(key));
    let read = opened.and_then(|file| file.map(|mut file| file.read_to_end(&mut content)).transpose());
    assert!(read.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::InvalidData), "{read:?}");
    read.ok().flatten().map(|_| content)
}

/// Any bytes are refused without a panic, and a changed file never opens with other content.
pub(crate) fn backups(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Some(key) = PublicKey::parse(&text) {
        assert_eq!(PublicKey::parse(&key.to_string()).as_ref(), Some(&key));
        let _refused = Encryptor::new(&[key]);
    }
    let key = PrivateKey::parse(&text).unwrap_or_else(PrivateKey::generate);
    assert_eq!(open(data, &key), None);
    assert_eq!(open(BufReader::new(Dearmored::new(data)), &key), None);

    let mut dice = Dice::new(data);
    let mut change = || Change { kind: dice.byte(), at: dice.small_number(), value: dice.small_number() };
    let changes = [change(), change()];
    let file = encrypt(data, &[&key]);
    let changed = mutated(file.clone(), data, changes);
    assert_eq!(open(&changed[..], &key).as_deref(), (changed == file).then_some(data));
    let changed = mutated(armor(&file).into_bytes(), data, changes);
    assert!(open(BufReader::new(Dearmored::new(&changed[..])), &key).is_none_or(|content| content == data));
}
