//! Revokes the certificate of a router or node.

use http::StatusCode;
use ranch_api::admin::RevokedCertificate;
use ranch_api::keys::Revoked;
use ranch_net::tls::CertificateId;
use ranch_proto::schema::meta_command::Action;
use ranch_router::toolkit::describe::{Description, Parameter, STRING, argument, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::{FORCE, propose};
use crate::admin::change::Change;

pub async fn revoke(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let expected = "the 32 hex digits that `ranch certs show` prints";
    let id = CertificateId::parse(id).ok_or(ApiError::BadParameter { field: "id", expected })?;
    let change = Change::from(Action::RevokeCertificate(id.0.to_vec().into()));
    propose(call, change.forced(call.query.flag("force")?), "revoke certificate", "").await?;
    Ok(response::json(
        StatusCode::OK,
        &RevokedCertificate { id: id.to_string(), status: Revoked::Revoked },
    ))
}

const CERTIFICATE: Parameter = argument("id", STRING, "The id that `ranch certs show` prints.");

pub const REVOKE: Description = Description::new(
    "Revoke the certificate of a router or node, and end its connections; irreversible",
    &[CERTIFICATE, FORCE],
    &[json::<RevokedCertificate>(200, "The new state.")],
);
