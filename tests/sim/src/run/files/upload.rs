//! Uploads contents in ranges that arrive in any order, repeat and overlap. Some ranges are copied
//! from other versions, and some uploads are abandoned.

use http::Method;
use ranch_chaos::HarnessError;

use super::{ABANDONED, Contents, FileClient, RANGE_COPIED, UPLOADED, Version};
use crate::run::failure::Failure;
use crate::run::plan::chance;

/// Maximum size of a range that is copied, in bytes. It keeps contents from growing without limit.
const COPIED_BYTES_MAX: usize = 9_000;

/// A range of an upload.
#[derive(Clone)]
struct Piece {
    offset: usize,
    bytes: String,
    /// A version that has the same bytes, and their offset in it.
    source: Option<(Version, usize)>,
}

impl FileClient {
    pub(super) async fn upload(&mut self, name: &'static str) -> Result<(), Failure> {
        match self.upload_in_pieces(name).await {
            Err(Failure::Harness(HarnessError::UnexpectedResponse { status: 409, .. }))
                if self.may_lose_uploads =>
            {
                self.write(name).await
            }
            result => result,
        }
    }

    async fn upload_in_pieces(&mut self, name: &'static str) -> Result<(), Failure> {
        let (bytes, mut pieces) = self.choose_pieces();
        let upload = format!("{name}?upload=u{}", self.uploads.len());
        self.uploads.push(upload.clone());
        let is_abandoned = chance(&mut self.rng, 20);
        if is_abandoned {
            pieces.truncate(self.rng.usize(1..=pieces.len()));
        }
        for piece in &pieces {
            self.send_piece(&format!("uploads/{upload}&size={}", bytes.len()), piece).await?;
        }
        if is_abandoned {
            self.reached.push(ABANDONED);
            if self.rng.bool() {
                self.send(Method::DELETE, &format!("uploads/{upload}&"), "", &[200]).await?;
            }
            return Ok(());
        }
        let contents = Contents { bytes, is_file: self.rng.bool() };
        let target = format!("files/{upload}&{}", contents.parameters());
        self.send(Method::PUT, &target, "", &[200]).await?;
        self.reached.push(UPLOADED);
        self.read_back(name, contents).await
    }

    /// New contents, and the pieces in which they are sent.
    fn choose_pieces(&mut self) -> (String, Vec<Piece>) {
        let (mut contents, mut pieces) = (String::new(), Vec::new());
        for _ in 0..self.rng.u8(1..=3) {
            let version = self.rng.choice(&self.versions).filter(|_| self.rng.bool()).cloned();
            let (bytes, source) = match version {
                Some(version) => {
                    let whole = &version.contents.bytes;
                    let start = if self.rng.bool() { 0 } else { self.rng.usize(..whole.len()) };
                    let end = whole.len().min(start + COPIED_BYTES_MAX);
                    (whole[start..end].to_owned(), Some((version, start)))
                }
                None => (self.cut(), None),
            };
            let offset = contents.len();
            contents += &bytes;
            pieces.push(Piece { offset, bytes, source });
        }
        if chance(&mut self.rng, 30) {
            pieces.push(pieces[0].clone());
        }
        if chance(&mut self.rng, 30) {
            let offset = self.rng.usize(..contents.len());
            let bytes = contents[offset..self.rng.usize(offset + 1..=contents.len())].to_owned();
            pieces.push(Piece { offset, bytes, source: None });
        }
        self.rng.shuffle(&mut pieces);
        (contents, pieces)
    }

    async fn send_piece(&mut self, upload: &str, piece: &Piece) -> Result<(), Failure> {
        let target = format!("{upload}&offset={}&", piece.offset);
        if let Some((version, start)) = &piece.source {
            let (name, revision, length) = (version.name, version.revision, piece.bytes.len());
            let copy = format!(
                "{target}from={name}&from_revision={revision}&from_offset={start}&length={length}&"
            );
            if self.send_about(version, Method::PUT, &copy).await?.is_some() {
                self.reached.push(RANGE_COPIED);
                return Ok(());
            }
        }
        self.send(Method::PUT, &target, &piece.bytes, &[200]).await.map(drop)
    }
}
