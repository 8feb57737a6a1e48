//! The typed client of a ranch, which the command line, sync and backups share. It builds paths,
//! queries and bodies, and decodes the responses into the types of [`ranch_api`].

pub mod admin;
mod attributes;
mod batch;
mod history;
mod list;
mod ranges;
mod scrolls;
mod search;
pub mod temporary_tenants;
mod transfer;

use http::Method;
use ranch_api::identity::TenantIdentity;
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::versions::SERVED_MIN;

pub use attributes::Attributes;
pub use list::{PAGE, Page};
pub use ranch_api::Contents;
pub use ranch_api::admin::NewTenant;
pub use ranch_api::batch::{Action, Op, batches};
pub use ranch_api::list::Entry;
pub use ranges::{RangeCall, RangeRequest};
pub use scrolls::{Precondition, Reply, Scroll};
pub use transfer::{
    Download, Hasher, Metadata, Reader, SMALL_BYTES, Source, TransferError, Transfers, Upload,
};

use crate::{Call, ClientError, Http, percent_encode};

/// Client for the scrolls of one phext.
#[derive(Clone)]
pub struct PhextClient {
    pub http: Http,
    /// The phext; `None` for the tenant's default.
    pub phext: Option<String>,
    /// The tenant, if the key is an admin key.
    pub tenant: Option<String>,
}

impl PhextClient {
    /// A client for another phext of the same tenant, or else for the same phext.
    #[must_use]
    pub fn in_phext(&self, phext: Option<&str>) -> Self {
        Self { phext: phext.or(self.phext.as_deref()).map(str::to_owned), ..self.clone() }
    }

    /// Name of the phext in messages.
    pub fn name(&self) -> String {
        self.phext.as_ref().map_or_else(|| "the default phext".into(), |p| format!("phext {p}"))
    }

    /// A request to an endpoint, with the phext and the tenant in its query.
    fn call(&self, method: Method, endpoint: &str, what: impl Into<String>) -> Call {
        let call = Call::new(method, format!("/api/v2/{endpoint}"), what.into());
        call.with_some("p", self.phext.as_ref()).with_some("tenant", self.tenant.as_ref())
    }
}

/// Asks whose scrolls the key of a client opens.
pub async fn identity(http: &Http) -> Result<TenantIdentity, ClientError> {
    ask_identity(http, &Call::get("/api/v2/identity", "checking the key")).await
}

async fn ask_identity(http: &Http, call: &Call) -> Result<TenantIdentity, ClientError> {
    let identity: TenantIdentity = http.ask_json(call).await?;
    // The previous release also serves the cluster version before its own.
    if identity.cluster_version + 1 < SERVED_MIN {
        return Err(ClientError::Unsupported { what: call.what.clone() });
    }
    Ok(identity)
}

/// The request for a [`RouterList`](ranch_api::logins::RouterList). A current one needs a majority.
pub fn list_routers(is_current: bool) -> Call {
    Call::get("/api/v2/routers", "listing the routers").with("current", is_current)
}

/// The request for a [`KeyProof`](ranch_api::logins::KeyProof). It needs no key.
pub fn prove_key(tenant: &str, hint: &str) -> Call {
    Call::get("/api/v2/key-proof", "identifying the ranch")
        .with("tenant", tenant)
        .with("hint", hint)
}

/// Path of an endpoint that takes a coordinate or a pattern, which may contain any character.
fn resource(endpoint: &str, at: &(impl ToString + ?Sized)) -> String {
    let words = at.to_string();
    // Proxies remove a leading `./` and merge slashes, unless the slash is encoded.
    let marks = [(PATH_MARK, ".%2F"), ("/", "%2F")];
    let marked = marks.into_iter().find_map(|(mark, code)| Some((code, words.strip_prefix(mark)?)));
    let (mark, words) = marked.unwrap_or(("", &words));
    let words: Vec<_> = words.split('/').map(percent_encode).collect();
    format!("{endpoint}/{mark}{}", words.join("/"))
}
