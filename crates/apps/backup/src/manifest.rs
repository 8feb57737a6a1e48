//! The manifest of a backup: a header line with the format version and the digest of the JSON, and
//! then the JSON.
//!
//! ```text
//! ranch-backup 1 BLAKE3-IN-HEX
//! {"begun":…,"cluster_id":…,"records":…,"shards":[…],"tenants":[…]}
//! ```
//!
//! A large manifest is cut into pieces, which are stored as chunks. A list of these chunks takes
//! its place, with the version `1.1`. Backups share the pieces, so each has a second copy.
//!
//! A manifest has version `1.2` if its chunks may be compressed.
//!
//! A manifest lists every object that its backup needs, including the slices of large scrolls. So
//! pruning keeps them, whichever release does it.

use bytes::Bytes;
use ranch_api::admin::ExportedTenant;
pub use ranch_proto::backup::PIECE_BYTES;
use ranch_proto::backup::{DIGEST_BYTES, Digest, cut_pieces, digest};
use ranch_proto::hex;
use serde::{Deserialize, Serialize};

/// Maximum size of a manifest that is stored as one object, in bytes.
pub const WHOLE_BYTES_MAX: usize = 256 << 10;
/// Beginning of the first line, with the version of the format.
const HEAD: &str = "ranch-backup 1.2 ";
/// The same in backups from before chunks were compressed.
const PLAIN_HEAD: &str = "ranch-backup 1 ";
/// The same for the list of the pieces of a manifest.
const PIECES_HEAD: &str = "ranch-backup 1.1 ";
/// Beginning of the first line in every version of the format.
const LABEL: &str = "ranch-backup ";

/// Contents of one backup.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// Start time in RFC 3339 format.
    pub begun: String,
    /// Version of the ranch.
    pub version: String,
    pub cluster_id: String,
    pub cluster_name: String,
    /// Chunk with the records of all tenants and keys.
    pub records: ChunkRef,
    /// Further pieces of the records, if they are large.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_records: Vec<ChunkRef>,
    /// Log index of each shard's export. A shard that was not read keeps its index from the
    /// previous backup.
    pub shards: Vec<StoredShard>,
    /// Tenants in the order of their ids.
    pub tenants: Vec<StoredTenant>,
    /// Tenants that are in the records, but whose data could not be read or stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingTenant>,
    /// Sorted ids of the stored tenants whose copies are incomplete, because of a loss or an
    /// unfinished restore in place.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marked: Vec<String>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MissingTenant {
    pub tenant_id: String,
    #[serde(rename = "life")]
    pub generation: u64,
}

/// A chunk, by its digest.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Hash, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ChunkRef {
    /// In hex.
    pub digest: String,
    pub bytes: u64,
}

/// The state in which a shard was exported.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct StoredShard {
    pub shard: u32,
    /// Node that provided the export.
    pub node: u32,
    /// Log index of the exported state.
    pub applied: u64,
}

/// A tenant with its totals and chunks.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct StoredTenant {
    #[serde(flatten)]
    pub exported: ExportedTenant,
    /// Chunks with its scrolls, in the order of their keys. Each follows the slices of its scrolls.
    #[serde(default)]
    pub chunks: Vec<ChunkRef>,
}

impl StoredTenant {
    /// A tenant without scrolls.
    pub fn empty(tenant_id: String, generation: u64) -> Self {
        let exported = ExportedTenant { tenant_id, generation, ..ExportedTenant::default() };
        Self { exported, chunks: Vec::new() }
    }

    pub fn id(&self) -> &str {
        &self.exported.tenant_id
    }

    /// Whether an exported tenant of the same cluster has not changed since this backup.
    pub fn has_same_scrolls(&self, exported: &ExportedTenant) -> bool {
        let expiry_clock_ms = self.exported.expiry_clock_ms;
        self.exported == ExportedTenant { expiry_clock_ms, ..exported.clone() }
    }
}

impl ChunkRef {
    /// A reference to a chunk of this digest.
    pub fn new(digest: &Digest, bytes: u64) -> Self {
        Self { digest: hex::encode(digest), bytes }
    }

    /// Cuts bytes into chunks of at most [`PIECE_BYTES`], most of which survive a small change.
    pub fn pieces(bytes: &Bytes) -> impl Iterator<Item = (Self, Bytes)> {
        let pieces = cut_pieces(bytes.clone());
        pieces.map(|piece| (Self::new(&digest(&piece), piece.len() as u64), piece))
    }
}

/// Whether a text is a digest in lower-case hex.
pub fn is_digest(text: &str) -> bool {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.len() == 2 * DIGEST_BYTES && text.bytes().all(is_digit)
}

impl Manifest {
    /// All chunks of the backup, some perhaps more than once.
    pub fn chunks(&self) -> impl Iterator<Item = &ChunkRef> {
        let tenants = self.tenants.iter().flat_map(|tenant| &tenant.chunks);
        self.records_pieces().chain(tenants)
    }

    /// The chunks that together have the records.
    pub fn records_pieces(&self) -> impl Iterator<Item = &ChunkRef> {
        std::iter::once(&self.records).chain(&self.more_records)
    }

    pub fn tenant(&self, id: &str) -> Option<&StoredTenant> {
        let at = self.tenants.binary_search_by(|tenant| tenant.id().cmp(id));
        at.ok().map(|at| &self.tenants[at])
    }

    pub fn is_marked(&self, id: &str) -> bool {
        self.marked.binary_search_by(|marked| marked.as_str().cmp(id)).is_ok()
    }

    /// The copy of a tenant, unless it is marked.
    pub fn complete_tenant(&self, id: &str) -> Option<&StoredTenant> {
        self.tenant(id).filter(|_| !self.is_marked(id))
    }

    /// Number of scrolls of all tenants, and the bytes that count against their quotas.
    pub fn totals(&self) -> (u64, u64) {
        let add = |sum: (u64, u64), tenant: &StoredTenant| {
            (sum.0 + tenant.exported.scrolls, sum.1 + tenant.exported.storage_bytes)
        };
        self.tenants.iter().fold((0, 0), add)
    }

    /// Encodes the file.
    pub fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self).map(|json| with_head(HEAD, &json))
    }

    /// Decodes a file. Returns the manifest with its digest, or a description of the damage.
    pub fn decode(stored: &[u8]) -> Result<(Self, Digest), String> {
        let head = if stored.starts_with(PLAIN_HEAD.as_bytes()) { PLAIN_HEAD } else { HEAD };
        let (json, found) = without_head(head, stored)?;
        let manifest: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        check_digests(manifest.chunks())?;
        Ok((manifest, found))
    }
}

/// Encodes the file that takes the place of a manifest in pieces.
pub fn encode_pieces(pieces: &[ChunkRef]) -> Result<Vec<u8>, serde_json::Error> {
    serde_json::to_vec(pieces).map(|json| with_head(PIECES_HEAD, &json))
}

/// The pieces that a file lists; none if the file is the manifest itself.
pub fn decode_pieces(stored: &[u8]) -> Result<Vec<ChunkRef>, String> {
    if !stored.starts_with(PIECES_HEAD.as_bytes()) {
        return Ok(Vec::new());
    }
    let (json, _) = without_head(PIECES_HEAD, stored)?;
    let pieces: Vec<ChunkRef> = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    check_digests(pieces.iter())?;
    Ok(pieces)
}

fn with_head(head: &str, json: &[u8]) -> Vec<u8> {
    let head = format!("{head}{}\n", hex::encode(&digest(json)));
    [head.as_bytes(), json, b"\n"].concat()
}

/// The JSON of a file and its digest, or a description of the damage.
fn without_head<'a>(expected: &str, stored: &'a [u8]) -> Result<(&'a [u8], Digest), String> {
    let end = stored.iter().position(|&byte| byte == b'\n').ok_or("it is truncated")?;
    let head = str::from_utf8(&stored[..end]).map_err(|_| "its first line is not UTF-8")?;
    let Some(written) = head.strip_prefix(expected) else {
        return Err(match head.strip_prefix(LABEL).and_then(|rest| rest.split(' ').next()) {
            Some(version) => format!(
                "it has format {version}, but this version supports only format 1: use the \
                 version that wrote it"
            ),
            None => "its first line is not that of a manifest".to_owned(),
        });
    };
    let json = stored[end + 1..].strip_suffix(b"\n").ok_or("it is truncated")?;
    let found = digest(json);
    if hex::encode(&found) != written {
        return Err("its contents do not match its digest".to_owned());
    }
    Ok((json, found))
}

fn check_digests<'a>(mut chunks: impl Iterator<Item = &'a ChunkRef>) -> Result<(), String> {
    if chunks.all(|chunk| is_digest(&chunk.digest)) {
        Ok(())
    } else {
        Err("it contains an invalid chunk digest".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> Manifest {
        let chunk = ChunkRef::new(&[7; 32], 9);
        Manifest {
            begun: "2026-11-26T22:49:11.000Z".into(),
            version: "0.1.0".into(),
            cluster_id: "00".into(),
            cluster_name: "ranch".into(),
            records: chunk.clone(),
            shards: vec![StoredShard { shard: 1, node: 2, applied: 3 }],
            tenants: vec![StoredTenant {
                exported: ExportedTenant {
                    tenant_id: "will".into(),
                    scrolls: 4,
                    storage_bytes: 5,
                    ..ExportedTenant::default()
                },
                chunks: vec![chunk],
            }],
            ..Manifest::default()
        }
    }

    #[test]
    fn only_the_expiry_clock_may_differ_in_an_unchanged_tenant() {
        let json = serde_json::json!({
            "tenant_id": "will", "life": 1, "scrolls": 1, "storage_bytes": 1, "phexts": 1,
            "revision": 1, "last_write_ms": 1, "expiry_clock_ms": 1, "expiry_changes": 1,
        });
        let stored = serde_json::from_value::<StoredTenant>(json.clone()).unwrap();
        for field in json.as_object().unwrap().keys().filter(|field| *field != "tenant_id") {
            let mut changed = json.clone();
            changed[field] = 2.into();
            let is_same = stored.has_same_scrolls(&serde_json::from_value(changed).unwrap());
            assert_eq!(is_same, field == "expiry_clock_ms", "{field}");
        }
        let mut of_later_version = json;
        of_later_version["unknown"] = 1.into();
        assert!(serde_json::from_value::<StoredTenant>(of_later_version).is_err());
    }

    #[test]
    fn a_manifest_has_its_golden_bytes() {
        let hex = "07".repeat(32);
        let json = format!(
            "{{\"begun\":\"2026-11-26T22:49:11.000Z\",\"version\":\"0.1.0\",\"cluster_id\":\"00\",\
             \"cluster_name\":\"ranch\",\"records\":{{\"digest\":\"{hex}\",\"bytes\":9}},\
             \"shards\":[{{\"shard\":1,\"node\":2,\"applied\":3}}],\
             \"tenants\":[{{\"tenant_id\":\"will\",\"life\":0,\"scrolls\":4,\"storage_bytes\":5,\
             \"phexts\":0,\"revision\":0,\"last_write_ms\":0,\
             \"chunks\":[{{\"digest\":\"{hex}\",\"bytes\":9}}]}}]}}"
        );
        let stored = manifest().encode().unwrap();
        let head = format!("ranch-backup 1.2 {}\n", hex::encode(&digest(json.as_bytes())));
        assert_eq!(String::from_utf8(stored.clone()).unwrap(), format!("{head}{json}\n"));
        assert_eq!(Manifest::decode(&stored).unwrap().0, manifest());
        let plain = head.replacen("1.2", "1", 1) + &json + "\n";
        assert_eq!(Manifest::decode(plain.as_bytes()).unwrap().0, manifest());
        assert_eq!(manifest().totals(), (4, 5));
    }

    #[test]
    fn truncated_and_changed_manifests_are_refused() {
        let stored = manifest().encode().unwrap();
        for length in 0..stored.len() {
            assert!(Manifest::decode(&stored[..length]).is_err(), "{length} bytes");
        }
        for at in 0..stored.len() {
            let mut changed = stored.clone();
            changed[at] ^= 1;
            assert!(Manifest::decode(&changed).is_err(), "byte {at}");
        }
        let newer = Manifest::decode(b"ranch-backup 2 x\n").unwrap_err();
        assert!(newer.contains("format 2"), "{newer}");
    }
}
