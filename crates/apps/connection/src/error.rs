//! Why a program cannot tell how to reach its ranch.

use std::io;
use std::path::{Path, PathBuf};

use ranch_config::ConfigError;
use ranch_http_client::ClientError;

use crate::contexts::ContextError;

#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Context(#[from] ContextError),
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "no admin key: pass it with --admin-key or RANCH_ADMIN_KEY, or pass the data directory \
         that contains admin.key with --data-dir (there is none in {}); `ranch login ADDRESS` \
         stores an admin key, too",
        looked_at.display()
    )]
    NoAdminKey { looked_at: PathBuf },
    #[error(
        "{} is empty: delete it if the ranch has never been started, otherwise restore it",
        path.display()
    )]
    EmptyKeyFile { path: PathBuf },
    #[error(
        "the key of the context {name} is only for {own}, and is not sent to {given}: remove --url \
         and RANCH_URL, or pass a key for that address"
    )]
    OtherAddress { name: String, own: String, given: String },
    #[error(
        "this command needs {needed}, which the context {name} does not have: store one with \
         `ranch login {url}`, and name its context"
    )]
    OtherRole { name: String, needed: &'static str, url: String },
}

impl ConnectionError {
    /// For `map_err` of an action on a file, such as "read".
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { action, path: path.to_owned(), source }
    }
}
