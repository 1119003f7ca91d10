//! Tests of the encryption of backups.

use base64::engine::general_purpose::STANDARD;

use super::*;

/// What age 1.1.1 makes of a line for the key whose bytes are all 0x42.
const WRITTEN_BY_AGE: &str = "\
    YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBqMzVGOWh6WEd0ZmFiMjh4M0xsbkpIRW5VZVlGYUxyZ21TV2p5ZEV1\
    TGt3CnNCaXZUOUJzUUhhU21DQ2RiRUtpN2tETXQwRDBWSFVFWnRSdkFURm1rUHcKLS0tIHhNOFYwY1RXaXFTQ1duSHNucTE5\
    Mzg2WUQ1eTh6dVVIYU5ONmVyUkphZFEKOvpLo8DP4c9aeNKdKN/lCDj+MCCcXZBvh7hFD1wkTYp1d2dtT0SFyLR97Q==";

pub(super) fn encrypt(content: &[u8], keys: &[&PrivateKey]) -> Vec<u8> {
    let keys: Vec<PublicKey> = keys.iter().map(|key| *key.public_key()).collect();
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
    let text = format!("AGE-SECRET-KEY-1{}GFPQ4EGAEX", "GFPYYSJZ".repeat(6));
    let key = PrivateKey::parse(&text).unwrap();
    assert_eq!(key.to_secret_text().unwrap(), text);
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
    let [first, second, other] = [(); 3].map(|()| PrivateKey::generate().unwrap());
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
    let key = PrivateKey::generate().unwrap();
    let file = encrypt(&vec![7; SEGMENT_BYTES + 5], &[&key]);
    let last_segment = file.len() - 5 - TAG_BYTES;
    let is_refused = |file: &[u8]| match decrypt(file, &key) {
        Ok(content) => content.is_none(),
        Err(error) => error.kind() == io::ErrorKind::InvalidData,
    };
    for at in (0..200).step_by(3).chain([last_segment - 1, last_segment, file.len() - 1]) {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(is_refused(&changed), "changed at {at}");
        assert!(is_refused(&file[..at]), "cut at {at}");
    }
    assert!(is_refused(&[&file[..], b"x"].concat()));
}
