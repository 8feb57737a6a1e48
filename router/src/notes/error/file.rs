//! The errors of files and their uploads.

use http::StatusCode;
use http::header::{CONTENT_RANGE, HeaderMap, HeaderValue};

use crate::forwarding::{PartError, Row};

/// Why a request for a file or an upload is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error(
        "a numeric coordinate holds only a text, which is UTF-8, not empty and without \
         delimiters; store a file at a path such as pictures/horse.png"
    )]
    FileAtCoordinate,
    #[error("the range begins after the end of the scroll, which has {length} bytes")]
    RangeBeyondEnd { length: u64 },
    #[error("there is no such upload: it was committed or abandoned, has expired, or never began")]
    NoUpload,
    /// A write needs an upload that does not exist.
    #[error(
        "there is no such upload: it was committed or abandoned, has expired, or never began; \
         nothing was changed. Send its bytes again"
    )]
    UploadEnded,
    #[error("the upload lacks the bytes from {start} up to {end}; nothing was changed")]
    UploadIncomplete { start: u64, end: u64 },
    #[error("the upload with this name has the size {size}; abandon it, or use another name")]
    UploadSize { size: u64 },
    #[error("the uploaded bytes have the hash {found}; nothing was changed. Send them again")]
    UploadHash { found: String },
    #[error("the upload has too many gaps or small pieces; abandon it, and send longer ranges")]
    UploadFragmented,
    #[error("this tenant has too many open uploads; commit or abandon some of them")]
    TooManyUploads,
}

impl PartError for FileError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::FileAtCoordinate => (S::BAD_REQUEST, "file-at-coordinate", Some("c")),
            Self::RangeBeyondEnd { .. } => (S::RANGE_NOT_SATISFIABLE, "range", Some("Range")),
            Self::NoUpload => (S::NOT_FOUND, "no-upload", Some("upload")),
            Self::UploadEnded => (S::CONFLICT, "no-upload", Some("upload")),
            Self::UploadIncomplete { .. } => (S::CONFLICT, "upload-incomplete", Some("upload")),
            Self::UploadSize { .. } => (S::CONFLICT, "upload-size", Some("size")),
            Self::UploadHash { .. } => (S::UNPROCESSABLE_ENTITY, "upload-hash", Some("hash")),
            Self::UploadFragmented => (S::CONFLICT, "upload-fragmented", Some("offset")),
            Self::TooManyUploads => (S::INSUFFICIENT_STORAGE, "too-many-uploads", None),
        }
    }

    fn add_headers(&self, headers: &mut HeaderMap) {
        if let Self::RangeBeyondEnd { length } = self {
            let range = HeaderValue::try_from(format!("bytes */{length}"));
            headers.extend(range.map(|range| (CONTENT_RANGE, range)));
        }
    }
}
