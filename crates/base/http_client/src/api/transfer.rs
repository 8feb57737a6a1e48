//! Uploads and downloads of any size. They need little memory, continue after an interruption,
//! skip the parts that the other side has, and verify the result.
//!
//! On a slow link, a transfer has one request in flight, so other requests get their share.
//! Dropping its future cancels it, and the next transfer of the same contents continues where it
//! stopped.
//!
//! Transfers keep no state. The content's hash names an upload, and a download uses local bytes
//! only if they match a stored part's digest. A transfer succeeds only with the hash of one
//! version: a commit names the hash, and a download checks it at the end.

mod check;
mod download;
mod metadata;
mod parts;
mod reader;
mod request_size;
mod source;
mod upload;

use std::io;

use http::Method;
use ranch_api::batch::BATCH_BYTES;
use ranch_api::identity::TenantIdentity;
use ranch_proto::phext::SCROLL_BYTES_MAX;

pub use download::Download;
pub use metadata::Metadata;
pub use reader::Reader;
pub use source::{Hasher, Source};
pub use upload::Upload;

use super::PhextClient;
use crate::ClientError;

/// Contents of up to this many bytes travel in one request, which is repeated as a whole.
pub const SMALL_BYTES: u64 = BATCH_BYTES as u64;

/// Why a transfer has failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The local file cannot be read or written, or has changed during its upload.
    #[error(transparent)]
    Local(#[from] io::Error),
}

/// Transfers the scrolls of one phext.
#[derive(Clone)]
pub struct Transfers {
    pub client: PhextClient,
    /// As in [`TenantIdentity`].
    pub file_max_bytes: u64,
}

impl PhextClient {
    /// The client's tenant, and the limits of its ranch.
    pub async fn identity(&self) -> Result<TenantIdentity, ClientError> {
        super::ask_identity(&self.http, &self.call(Method::GET, "identity", "checking the key"))
            .await
    }
}

impl Transfers {
    /// Asks the ranch for its limits.
    pub async fn new(client: &PhextClient) -> Result<Self, ClientError> {
        let TenantIdentity { file_max_bytes, .. } = client.identity().await?;
        Ok(Self { client: client.clone(), file_max_bytes })
    }

    /// The size above which the ranch accepts nothing. Its limit for texts may exceed that for
    /// files.
    pub fn size_max(&self) -> u64 {
        self.file_max_bytes.max(SCROLL_BYTES_MAX as u64)
    }
}
