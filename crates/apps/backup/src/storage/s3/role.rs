//! Temporary credentials of a role, which are renewed while they are in use.
//!
//! The renewal runs in the background and begins well before the credentials expire. So an outage
//! of the issuer delays no request, and the lock of a backup stays valid.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chrono::DateTime;
use http::{HeaderValue, Method};
use parking_lot::Mutex;
use ranch_http_client::{Call, percent_encode};
use rusty_s3::Credentials;

use super::response::Response;
use super::server::{Failure, FailureKind, Server};

/// Maximum time before their expiry at which credentials are renewed. Credentials with a short
/// lifetime are renewed after half of it.
const RENEWAL_MARGIN: Duration = Duration::from_mins(10);
/// Minimum time between two renewals in the background.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
/// Time for which new credentials are used if they have expired by this machine's clock. The clock
/// may be wrong, and the server decides.
const DOUBTFUL_LIFETIME: Duration = Duration::from_mins(1);

/// The service that issues credentials, with the proof of identity that it needs.
pub enum Issuer {
    /// The action `AssumeRoleWithWebIdentity` of the Security Token Service (STS).
    WebIdentity { role: String, session: String, token_file: PathBuf },
    /// The endpoint of EKS Pod Identity or of ECS.
    Container { token: Option<Token> },
}

pub enum Token {
    Text(String),
    /// Kubernetes replaces the file before the token expires, so it is read for each request.
    File(PathBuf),
}

pub struct Role {
    server: Server,
    /// The path and query of the issuer.
    path: String,
    issuer: Issuer,
    current: Mutex<Option<Issued>>,
    /// Held during a request to the issuer, so that concurrent callers share its result.
    asking: tokio::sync::Mutex<()>,
}

/// The times are those of the wall clock, which also advances while a machine is suspended.
struct Issued {
    credentials: Credentials,
    renew_at: SystemTime,
    expires_at: SystemTime,
}

impl Role {
    pub fn new(server: Server, path: String, issuer: Issuer) -> Arc<Self> {
        let (current, asking) = (Mutex::default(), tokio::sync::Mutex::default());
        Arc::new(Self { server, path, issuer, current, asking })
    }

    /// Credentials that have not expired. Waits for the issuer only if there are none.
    pub async fn credentials(self: &Arc<Self>) -> Result<Credentials, Failure> {
        if let Some(credentials) = self.unexpired() {
            return Ok(credentials);
        }
        let _asking = self.asking.lock().await;
        match self.unexpired() {
            Some(credentials) => Ok(credentials),
            None => self.renew().await,
        }
    }

    /// Forgets credentials that the server does not accept any more.
    pub fn discard(&self, rejected: &Credentials) {
        self.current.lock().take_if(|issued| issued.credentials == *rejected);
    }

    /// Returns the current credentials, and starts their renewal if it is due.
    fn unexpired(self: &Arc<Self>) -> Option<Credentials> {
        let (mut current, now) = (self.current.lock(), SystemTime::now());
        let issued = current.as_mut().filter(|issued| now < issued.expires_at)?;
        if now >= issued.renew_at {
            issued.renew_at = now + RENEWAL_PAUSE;
            let role = Arc::clone(self);
            tokio::spawn(async move {
                if let Ok(_asking) = role.asking.try_lock() {
                    // If the error persists, a request reports it once the credentials expire.
                    let _ = role.renew().await;
                }
            });
        }
        Some(issued.credentials.clone())
    }

    async fn renew(&self) -> Result<Credentials, Failure> {
        let (credentials, expiry) = self.ask().await.map_err(|failure| Failure {
            reason: format!("cannot get credentials {}: {}", self.source(), failure.reason),
            ..failure
        })?;
        let now = SystemTime::now();
        let lifetime = expiry.duration_since(now).unwrap_or(DOUBTFUL_LIFETIME);
        let expires_at = now + lifetime;
        let renew_at = expires_at - RENEWAL_MARGIN.min(lifetime / 2);
        *self.current.lock() =
            Some(Issued { credentials: credentials.clone(), renew_at, expires_at });
        Ok(credentials)
    }

    fn source(&self) -> String {
        match &self.issuer {
            Issuer::WebIdentity { role, .. } => format!("for the role {role}"),
            Issuer::Container { .. } => "for the container".to_owned(),
        }
    }

    async fn ask(&self) -> Result<(Credentials, SystemTime), Failure> {
        let response = self.server.send(&self.call().map_err(Failure::lasting)?).await?;
        let origin = self.server.origin();
        if !response.status.is_success() {
            // STS reports these temporary failures with the status 400.
            let is_transient = response.is_transient()
                || matches!(response.code(), Some("IDPCommunicationError" | "Throttling"));
            let remedy = match self.issuer {
                _ if is_transient => "",
                Issuer::WebIdentity { .. } => {
                    "; check AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN and the role's trust policy"
                }
                Issuer::Container { .. } => {
                    "; check the AWS_CONTAINER_* variables, and the role of the pod or task"
                }
            };
            let reason = format!("{origin} responded with {}{remedy}", response.summary());
            let kind = if is_transient { FailureKind::Transient } else { FailureKind::Lasting };
            return Err(Failure { reason, kind });
        }
        self.parse(&response).ok_or_else(|| {
            Failure::lasting(format!("the response of {origin} has no temporary credentials"))
        })
    }

    fn call(&self) -> Result<Call, String> {
        let mut call = Call::get(self.path.clone(), "");
        match &self.issuer {
            Issuer::WebIdentity { role, session, token_file } => {
                let token = read_token(token_file)?;
                let [role, session, token] = [role, session, &token].map(|it| percent_encode(it));
                let form = format!(
                    "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={role}&\
                     RoleSessionName={session}&WebIdentityToken={token}"
                );
                (call.method, call.body) = (Method::POST, form.into());
                call.headers.push(("content-type", "application/x-www-form-urlencoded".to_owned()));
            }
            Issuer::Container { token: Some(token) } => {
                let token = match token {
                    Token::Text(token) => token.clone(),
                    Token::File(file) => read_token(file)?,
                };
                if HeaderValue::from_str(&token).is_err() {
                    return Err("its authorization token contains control characters".to_owned());
                }
                call.headers.push(("authorization", token));
            }
            Issuer::Container { token: None } => {}
        }
        Ok(call)
    }

    fn parse(&self, response: &Response) -> Option<(Credentials, SystemTime)> {
        let json: serde_json::Value;
        let [key, secret, token, expiry] = match self.issuer {
            Issuer::WebIdentity { .. } => {
                ["AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration"]
                    .map(|name| response.element(name))
            }
            Issuer::Container { .. } => {
                json = serde_json::from_slice(&response.body).ok()?;
                ["AccessKeyId", "SecretAccessKey", "Token", "Expiration"]
                    .map(|name| json.get(name)?.as_str())
            }
        };
        let expiry = DateTime::parse_from_rfc3339(expiry?).ok()?;
        Some((Credentials::new_with_token(key?, secret?, token?), expiry.into()))
    }
}

fn read_token(file: &Path) -> Result<String, String> {
    let text = ranch_platform::text_file::read(file)
        .map_err(|error| format!("cannot read the token file {}: {error}", file.display()))?;
    match text.trim() {
        "" => Err(format!("the token file {} is empty", file.display())),
        token => Ok(token.to_owned()),
    }
}

#[cfg(test)]
mod tests;
