//! Tests of the encryption of backups.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gfs_master::raft;

use super::*;

/// The content is encrypted in segments of this size, and each ends with a tag.
const SEGMENT_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// What age 1.1.1 makes of a line for the key whose bytes are all 0x42.
const WRITTEN_BY_AGE: &str = "\
    YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBqMzVGOWh6WEd0ZmFiMjh4M0xsbkpIRW5VZVlGYUxyZ21TV2p5ZEV1\
    TGt3CnNCaXZUOUJzUUhhU21DQ2RiRUtpN2tETXQwRDBWSFVFWnRSdkFURm1rUHcKLS0tIHhNOFYwY1RXaXFTQ1duSHNucTE5\
    Mzg2WUQ1eTh6dVVIYU5ONmVyUkphZFEKOvpLo8DP4c9aeNKdKN/lCDj+MCCcXZBvh7hFD1wkTYp1d2dtT0SFyLR97Q==";

/// A backup in two segments that gfs 0.2 wrote for the same key.
const WRITTEN_BY_GFS_0_2: &[u8] = include_bytes!("backup_of_0_2.age");

fn golden_key_text() -> String {
    format!("AGE-SECRET-KEY-1{}GFPQ4EGAEX", "GFPYYSJZ".repeat(6))
}

pub(super) fn encrypt(content: &[u8], keys: &[&PrivateKey]) -> Vec<u8> {
    let keys: Vec<PublicKey> = keys.iter().map(|key| key.public_key()).collect();
    let mut encryptor = Encryptor::new(&keys).unwrap();
    let mut file: Vec<u8> =
        content.chunks(50_000).flat_map(|part| encryptor.encrypt(part).unwrap()).collect();
    file.extend(encryptor.finish().unwrap());
    file
}

pub(super) fn armor(file: &[u8]) -> String {
    let lines: String = file.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN AGE ENCRYPTED FILE-----\n{lines}-----END AGE ENCRYPTED FILE-----\n")
}

fn decrypt(file: &[u8], key: &PrivateKey) -> io::Result<Option<Vec<u8>>> {
    let Some(mut decryptor) = Decryptor::open(file, std::slice::from_ref(key))? else { return Ok(None) };
    let mut content = Vec::new();
    decryptor.read_to_end(&mut content)?;
    Ok(Some(content))
}

#[test]
fn keys_and_files_of_the_program_age_are_read() {
    let text = golden_key_text();
    let key = PrivateKey::parse(&text).unwrap();
    assert_eq!(key.to_secret_text(), text);
    assert_eq!(
        key.public_key().to_string(),
        "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
    );
    assert_eq!(decrypt(&STANDARD.decode(WRITTEN_BY_AGE).unwrap(), &key).unwrap().unwrap(), b"gfs-backup\n");
}

#[test]
fn text_form_is_read_as_people_save_it() {
    let dearmor = |text: &[u8]| {
        let mut file = Vec::new();
        Dearmored::new(text).read_to_end(&mut file).map(|_| file)
    };
    let file = STANDARD.decode(WRITTEN_BY_AGE).unwrap();
    let text = armor(&file);
    let windows = format!("\u{feff}\r\n{}", text.replace('\n', " \r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [text.as_bytes(), text.trim_end().as_bytes(), windows.as_bytes(), &utf16] {
        assert!(is_armored(saved) && dearmor(saved).unwrap() == file);
    }
    assert!(!is_armored(&file) && dearmor(&text.as_bytes()[..100]).is_err());
}

#[test]
fn each_named_key_opens_a_file_and_no_other() {
    let [first, second, other] = [(); 3].map(|()| PrivateKey::generate());
    for length in [0, 1, SEGMENT_BYTES - 1, SEGMENT_BYTES, SEGMENT_BYTES + 1, 3 * SEGMENT_BYTES] {
        let content: Vec<u8> = (0..=250).cycle().take(length).collect();
        let file = encrypt(&content, &[&first, &second]);
        assert_eq!(decrypt(&file, &first).unwrap().as_ref(), Some(&content));
        assert_eq!(decrypt(&file, &second).unwrap(), Some(content));
        assert_eq!(decrypt(&file, &other).unwrap(), None);
    }
}

#[test]
fn changed_cut_and_extended_files_are_refused() {
    let key = PrivateKey::generate();
    let file = encrypt(&vec![7; SEGMENT_BYTES + 5], &[&key]);
    let last_segment = file.len() - 5 - TAG_BYTES;
    let is_refused = |file: &[u8]| match decrypt(file, &key) {
        Ok(content) => content.is_none(),
        Err(error) => error.kind() == ErrorKind::InvalidData,
    };
    for at in (0..200).step_by(3).chain([last_segment - 1, last_segment, file.len() - 1]) {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(is_refused(&changed), "changed at {at}");
        assert!(is_refused(&file[..at]), "cut at {at}");
    }
    assert!(is_refused(&[&file[..], b"x"].concat()));
}

#[tokio::test]
async fn backup_of_an_earlier_release_is_restored() {
    let key = PrivateKey::parse(&golden_key_text()).unwrap();
    let backup = Decryptor::open(WRITTEN_BY_GFS_0_2, &[key]);
    let (dir, environment) = (tempfile::tempdir().unwrap(), gfs_proto::Environment::real());
    let (backup, access) = (backup.unwrap().unwrap(), raft::RestoredAccess::AsInBackup);
    let founded = raft::restore_with_access(backup, dir.path(), "127.0.0.1:1", access, &environment).await;
    assert_eq!(founded.unwrap().cluster.to_string(), "326237802c689e3a888c0d948714672f");
}

#[test]
fn keys_are_read_in_either_case() {
    let key = PrivateKey::generate();
    let public = PublicKey::parse(&key.public_key().to_string().to_uppercase()).unwrap();
    assert_eq!(PrivateKey::parse(&key.to_secret_text().to_lowercase()).unwrap().public_key(), public);
}

#[test]
fn key_of_low_order_is_refused_without_a_panic() {
    let zeros = bech32::encode::<bech32::Bech32>(bech32::Hrp::parse_unchecked("age"), &[0; 32]).unwrap();
    let error = Encryptor::new(&[PublicKey::parse(&zeros).unwrap()]).err().unwrap();
    assert_eq!(error.to_string(), format!("{zeros} is not a usable key"));
}

#[test]
fn error_says_where_a_file_is_damaged() {
    let key = PrivateKey::parse(&golden_key_text()).unwrap();
    let file = STANDARD.decode(WRITTEN_BY_AGE).unwrap();
    let header_bytes = read_header(&mut &file[..]).unwrap().len();
    let changed = |at: usize| [&file[..at], b"A", &file[at + 1..]].concat();
    for (file, what) in [
        (changed(MAGIC.len()), "its header can't be read"),
        (changed(header_bytes - 10), "its header was changed"),
        (file[..header_bytes + 1].to_vec(), "its end is missing"),
        (changed(file.len() - 1), "a part can't be decrypted"),
    ] {
        assert_eq!(decrypt(&file, &key).unwrap_err().to_string(), what);
    }
    let endless = io::BufReader::new(MAGIC.as_bytes().chain(io::repeat(b'a')));
    assert_eq!(Decryptor::open(endless, &[key]).err().unwrap().to_string(), "its header can't be read");
}
