//! Encryption of stored objects with AES-256-GCM, and the file with its key.
//! `docs/reference/backups.md` describes the format.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ranch_api::secrets::BACKUP_KEY_PREFIX;
use ranch_platform::atomic_file;
use ranch_platform::text_file::{self, TextFileError};
use ranch_proto::hex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

use crate::error::BackupError;

/// Bytes that encryption adds to an object.
pub const OVERHEAD_BYTES: u64 = (NONCE_LEN + MAX_TAG_LEN) as u64;
const KEY_BYTES: usize = 32;
/// Maximum bytes that are read of a key file.
const FILE_BYTES_MAX: u64 = 4096;

/// The keys that are derived from a key file.
pub struct EncryptionKey {
    file: PathBuf,
    key: [u8; KEY_BYTES],
    objects: LessSafeKey,
    names: [u8; KEY_BYTES],
    id: String,
}

impl EncryptionKey {
    /// Creates a file with a key that has 216 random bits. It never replaces a file.
    pub fn create_file(path: &Path) -> Result<(), BackupError> {
        let mut key = random::<KEY_BYTES>()?;
        key[..BACKUP_KEY_PREFIX.len()].copy_from_slice(&BACKUP_KEY_PREFIX);
        let text = hex::encode(&key) + "\n";
        match atomic_file::write_new(path, text.as_bytes(), atomic_file::PRIVATE) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(BackupError::KeyFileExists { path: path.to_owned() })
            }
            result => result.map_err(BackupError::file("create", path)),
        }
    }

    pub fn read_file(path: &Path) -> Result<Self, BackupError> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(BackupError::file("read the key file", path))?;
        Self::decode(&bytes, path)
    }

    /// Parses a key file's contents. Messages name `path` as their source.
    pub(crate) fn decode(bytes: &[u8], path: &Path) -> Result<Self, BackupError> {
        let malformed = || BackupError::KeyFileMalformed { path: path.to_owned() };
        let text = text_file::decode(bytes).map_err(|error| match error {
            TextFileError::NotUtf8 { .. } => malformed(),
            error => BackupError::file("read the key file", path)(io::Error::other(error)),
        })?;
        parse(&text).and_then(|key| Self::derive(&key, path)).ok_or_else(malformed)
    }

    /// The secret itself, as in a key file.
    pub(crate) fn expose(&self) -> String {
        hex::encode(&self.key)
    }

    fn derive(key: &[u8; KEY_BYTES], file: &Path) -> Option<Self> {
        let objects = blake3::derive_key("ranch-backup 2 objects", key);
        Some(Self {
            file: file.to_owned(),
            key: *key,
            objects: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &objects).ok()?),
            names: blake3::derive_key("ranch-backup 2 names", key),
            id: hex::encode(&blake3::derive_key("ranch-backup 2 key id", key)[..8]),
        })
    }

    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    /// Public identifier, which distinguishes a wrong key from damaged data.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// The object name of the chunk with this digest. The digest itself is not used, because it
    /// would let an attacker confirm a guess of the contents.
    pub(crate) fn name_of(&self, digest: &str) -> String {
        hex::encode(blake3::keyed_hash(&self.names, digest.as_bytes()).as_bytes())
    }

    /// Encrypts an object. It can be decrypted only with the same `label`.
    pub(crate) fn encrypt(&self, label: &str, plain: &[u8]) -> Result<Vec<u8>, BackupError> {
        let nonce = random::<NONCE_LEN>()?;
        let mut object = Vec::with_capacity(plain.len() + OVERHEAD_BYTES as usize);
        object.extend_from_slice(&nonce);
        object.extend_from_slice(plain);
        let (nonce, text) = (Nonce::assume_unique_for_key(nonce), &mut object[NONCE_LEN..]);
        let tag = self.objects.seal_in_place_separate_tag(nonce, Aad::from(label), text);
        object.extend_from_slice(tag.map_err(|_| BackupError::Encryption)?.as_ref());
        Ok(object)
    }

    /// `None` if the object was changed, or encrypted with another label or key.
    pub(crate) fn decrypt(&self, label: &str, mut object: Vec<u8>) -> Option<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key(*object.first_chunk::<NONCE_LEN>()?);
        let plain = self.objects.open_within(nonce, Aad::from(label), &mut object, NONCE_LEN..);
        let length = plain.ok()?.len();
        object.truncate(length);
        Some(object)
    }
}

fn parse(text: &str) -> Option<[u8; KEY_BYTES]> {
    hex::decode(&text.split_ascii_whitespace().collect::<String>())?.try_into().ok()
}

fn random<const N: usize>() -> Result<[u8; N], BackupError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| BackupError::Encryption)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> EncryptionKey {
        EncryptionKey::derive(&[byte; KEY_BYTES], Path::new("key")).unwrap()
    }

    #[test]
    fn every_change_of_an_object_is_detected() {
        let object = key(1).encrypt("a", b"hay").unwrap();
        assert_eq!(object.len() as u64, 3 + OVERHEAD_BYTES);
        assert_ne!(key(1).encrypt("a", b"hay").unwrap(), object, "each nonce is new");
        assert_eq!(key(1).decrypt("a", object.clone()).unwrap(), b"hay");
        assert_eq!(key(1).decrypt("b", object.clone()), None);
        assert_eq!(key(2).decrypt("a", object.clone()), None);
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            assert_eq!(key(1).decrypt("a", changed), None, "byte {at}");
            assert_eq!(key(1).decrypt("a", object[..at].to_vec()), None, "{at} bytes");
        }
    }

    /// The expected values were computed from the description in `docs/reference/backups.md`, with
    /// Python's packages `blake3` and `cryptography`.
    #[test]
    fn the_format_does_not_change() {
        assert_eq!(key(1).id(), "475f88233da8eb01");
        assert_eq!(
            key(1).name_of("00"),
            "33c648a4a544f42bcdd3e20073182a0da8541b4dbf0e4051e75e365f009f2b55"
        );
        let object =
            hex::decode("000102030405060708090a0bab28c6fbb9015d550f73cbe63afd66f053374a").unwrap();
        assert_eq!(key(1).decrypt("index", object).unwrap(), b"hay");
    }

    #[test]
    fn key_files_are_created_once_and_read_as_people_save_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        EncryptionKey::create_file(&path).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(matches!(
            EncryptionKey::create_file(&path),
            Err(BackupError::KeyFileExists { .. })
        ));
        let expected = EncryptionKey::read_file(&path).unwrap().id;
        let digits = text.strip_suffix('\n').unwrap();
        let marked = format!("\u{feff}{}\r\n", digits.to_uppercase());
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [digits.as_bytes(), marked.as_bytes(), &wide[..]] {
            std::fs::write(&path, saved).unwrap();
            assert_eq!(EncryptionKey::read_file(&path).unwrap().id, expected);
        }
        for bad in [String::new(), digits[1..].to_owned(), format!("{digits}00"), "g".repeat(64)] {
            std::fs::write(&path, bad).unwrap();
            let read = EncryptionKey::read_file(&path);
            assert!(matches!(read, Err(BackupError::KeyFileMalformed { .. })));
        }
    }
}
