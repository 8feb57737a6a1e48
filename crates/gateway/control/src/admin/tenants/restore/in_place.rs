//! Records that a restore in place begins or ends. In between, the tenant has neither its earlier
//! state nor that of the backup, so backups must not take it for complete.

use bytes::Bytes;
use http::{Method, StatusCode};
use ranch_proto::backup::DIGEST_BYTES;
use ranch_proto::hex;
use ranch_proto::schema::{
    InPlaceRestore, PatchTenant, TenantRecord, meta_command::Action, patch_tenant::Field,
};
use ranch_router::toolkit::describe::{Description, Parameter, Reply, STRING, query, reply};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, date};

use crate::admin::tenants::{TENANT_ID, propose_for_tenant};

pub async fn record(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    const NOT_ONE: ApiError =
        ApiError::BadParameter { field: "backup", expected: "the 64 hex digits of a digest" };
    let (backup, action) = if call.method == Method::DELETE {
        (Bytes::new(), "end restore in place")
    } else {
        let digest = call.query.get("backup").and_then(hex::decode);
        let digest = digest.filter(|digest| digest.len() == DIGEST_BYTES).ok_or(NOT_ONE)?;
        (digest.into(), "begin restore in place")
    };
    let in_place = Some(InPlaceRestore { backup, changed_ms: date::now_ms() });
    let values = Some(TenantRecord { in_place, ..TenantRecord::default() });
    let patch = PatchTenant { id: id.to_owned(), fields: vec![Field::InPlace.into()], values };
    propose_for_tenant(call, Action::PatchTenant(patch), action, id).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

const BACKUP: Parameter = query("backup", STRING, "The digest of the backup, in hex.");
const RECORDED: &[Reply] = &[reply(204, &[], "Recorded.")];

pub const BEGIN: Description =
    Description::new("Record that a restore in place begins", &[TENANT_ID, BACKUP], RECORDED);

pub const END: Description =
    Description::new("Record that a restore in place has ended", &[TENANT_ID], RECORDED);
