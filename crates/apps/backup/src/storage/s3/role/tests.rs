//! A mock on loopback that is STS, the container endpoint and S3. It accepts only the current
//! token, and only credentials that it has issued and that have not expired.

use std::collections::HashMap;

use chrono::{SecondsFormat, Utc};
use indicatif::ProgressBar;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::super::settings::Settings;
use super::super::{S3, S3Location};
use super::*;
use crate::console::Console;

const ROLE: &str = "arn:aws:iam::123456789012:role/backup";
const ENCODED_ROLE: &str = "arn%3Aaws%3Aiam%3A%3A123456789012%3Arole%2Fbackup";

#[derive(Clone, Copy, Debug)]
enum Kind {
    WebIdentity,
    Container,
}

const KINDS: [Kind; 2] = [Kind::WebIdentity, Kind::Container];

#[derive(Default)]
struct Cloud {
    token: String,
    lifetime: Duration,
    /// The expiry of the credentials with each number.
    issued: Vec<SystemTime>,
    /// Number of requests for credentials that are still to fail temporarily.
    outage: usize,
    rejections: usize,
}

type Reply = (u16, String);

fn error(status: u16, code: &str) -> Reply {
    (status, format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"))
}

fn pairs(text: &str) -> HashMap<&str, &str> {
    text.split('&').filter_map(|pair| pair.split_once('=')).collect()
}

impl Cloud {
    fn respond(&mut self, line: &str, headers: &HashMap<String, String>, body: &str) -> Reply {
        let header = |name: &str| headers.get(name).map_or("", String::as_str);
        match line.trim_end().strip_suffix(" HTTP/1.1").unwrap() {
            "POST /" if header("content-type") == "application/x-www-form-urlencoded" => {
                self.assume_role(&pairs(body))
            }
            "GET /v1/credentials?pod=1" => self.container(header("authorization")),
            line if line.starts_with("PUT /barn/") => self.put(&pairs(line)),
            _ => error(404, "UnknownOperationException"),
        }
    }

    fn issue(&mut self) -> [String; 4] {
        let (number, expiry) = (self.issued.len(), SystemTime::now() + self.lifetime);
        self.issued.push(expiry);
        let expiry = DateTime::<Utc>::from(expiry).to_rfc3339_opts(SecondsFormat::Millis, true);
        [format!("ASIA{number}"), "secret".to_owned(), format!("session+{number}="), expiry]
    }

    fn is_down(&mut self) -> bool {
        let is_down = self.outage > 0;
        self.outage = self.outage.saturating_sub(1);
        is_down
    }

    fn assume_role(&mut self, form: &HashMap<&str, &str>) -> Reply {
        let field = |name| form.get(name).copied().unwrap_or_default();
        if (field("Action"), field("Version")) != ("AssumeRoleWithWebIdentity", "2011-06-15") {
            return error(400, "InvalidAction");
        } else if !(2..=64).contains(&field("RoleSessionName").len()) {
            return error(400, "ValidationError");
        } else if self.is_down() {
            return error(400, "IDPCommunicationError");
        } else if field("WebIdentityToken") != self.token {
            return error(400, "InvalidIdentityToken");
        } else if field("RoleArn") != ENCODED_ROLE {
            return error(403, "AccessDenied");
        }
        let [key, secret, token, expiry] = self.issue();
        let credentials = format!(
            "<SessionToken>\n{token}\n</SessionToken><SecretAccessKey>{secret}</SecretAccessKey>\
             <Expiration>{expiry}</Expiration><AccessKeyId>{key}</AccessKeyId>"
        );
        (200, format!("<Result><Credentials>{credentials}</Credentials></Result>"))
    }

    fn container(&mut self, token: &str) -> Reply {
        if self.is_down() {
            return (500, "try again".to_owned());
        } else if token != self.token {
            return (400, "InvalidTokenException: the token is not valid\n".to_owned());
        }
        let [key, secret, token, expiry] = self.issue();
        let json = serde_json::json!({
            "AccessKeyId": key, "SecretAccessKey": secret, "Token": token, "Expiration": expiry,
        });
        (200, json.to_string())
    }

    fn put(&mut self, query: &HashMap<&str, &str>) -> Reply {
        let is_used = |number: &usize| {
            query["X-Amz-Credential"].starts_with(&format!("ASIA{number}%2F"))
                && query["X-Amz-Security-Token"] == format!("session%2B{number}%3D")
        };
        let reply = match (0..self.issued.len()).find(is_used) {
            Some(number) if SystemTime::now() < self.issued[number] => return (200, String::new()),
            Some(_) => error(400, "ExpiredToken"),
            None => error(403, "InvalidAccessKeyId"),
        };
        self.rejections += 1;
        reply
    }
}

async fn serve(stream: TcpStream, cloud: Arc<Mutex<Cloud>>) -> std::io::Result<()> {
    let (mut stream, mut line, mut headers) =
        (BufReader::new(stream), String::new(), HashMap::new());
    stream.read_line(&mut line).await?;
    loop {
        let mut header = String::new();
        stream.read_line(&mut header).await?;
        let Some((name, value)) = header.trim_end().split_once(": ") else { break };
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    let (status, body) = cloud.lock().respond(&line, &headers, str::from_utf8(&body).unwrap());
    let head =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await
}

struct Pod {
    s3: S3,
    cloud: Arc<Mutex<Cloud>>,
    token_file: NamedTempFile,
}

impl Pod {
    async fn start(kind: Kind, lifetime_s: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let lifetime = Duration::from_secs(lifetime_s);
        let cloud = Arc::new(Mutex::new(Cloud { lifetime, ..Cloud::default() }));
        let shared = Arc::clone(&cloud);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        let token_file = NamedTempFile::new().unwrap();
        let file = token_file.path().display().to_string();
        let variable = |name: &str| match (kind, name) {
            (_, "AWS_ENDPOINT_URL") => Some(url.clone()),
            (Kind::WebIdentity, "AWS_ROLE_ARN") => Some(ROLE.to_owned()),
            (Kind::WebIdentity, "AWS_WEB_IDENTITY_TOKEN_FILE")
            | (Kind::Container, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") => Some(file.clone()),
            (Kind::Container, "AWS_CONTAINER_CREDENTIALS_FULL_URI") => {
                Some(format!("{url}/v1/credentials?pod=1"))
            }
            _ => None,
        };
        let location = S3Location::parse("barn").unwrap();
        let settings = Settings::new(&location, variable).unwrap();
        let console = Console { print_notice: |_| {}, create_bar: |_, _| ProgressBar::hidden() };
        let s3 = S3::with_settings(&location, settings, Duration::from_mins(1), console).unwrap();
        let pod = Self { s3, cloud, token_file };
        pod.rotate_token("first.jwt");
        pod
    }

    fn rotate_token(&self, token: &str) {
        std::fs::write(&self.token_file, format!("\u{feff}{token}\r\n")).unwrap();
        token.clone_into(&mut self.cloud.lock().token);
    }

    async fn put(&self) -> Result<u64, String> {
        self.s3.put("a", "hay".into()).await.map_err(|error| error.to_string())
    }

    /// Writes until the condition holds. No write may fail.
    async fn put_until(&self, condition: impl Fn(&Cloud) -> bool) {
        let writing = async {
            while !condition(&self.cloud.lock()) {
                self.put().await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_mins(1), writing).await.unwrap();
    }

    /// Makes the renewal of the current credentials due.
    fn age_credentials(&self) {
        let super::super::Signer::Role(role) = &self.s3.signer else { unreachable!() };
        role.current.lock().as_mut().unwrap().renew_at = SystemTime::now();
    }
}

#[tokio::test]
async fn a_run_outlives_its_credentials_and_its_token() {
    let run = async |kind| {
        let pod = Pod::start(kind, 3).await;
        pod.put().await.unwrap();
        pod.rotate_token("second.jwt");
        pod.put_until(|cloud| cloud.issued.len() >= 3).await;
    };
    futures_util::future::join_all(KINDS.map(run)).await;
}

#[tokio::test]
async fn a_failed_renewal_delays_no_request_while_the_credentials_last() {
    for kind in KINDS {
        let pod = Pod::start(kind, 3_600).await;
        pod.put().await.unwrap();
        pod.cloud.lock().outage = 1;
        pod.age_credentials();
        pod.put_until(|cloud| cloud.outage == 0).await;
        pod.put().await.unwrap();
        pod.age_credentials();
        pod.put_until(|cloud| cloud.issued.len() == 2).await;
        assert_eq!(pod.cloud.lock().rejections, 0, "{kind:?}");
    }
}

#[tokio::test]
async fn concurrent_requests_share_credentials_and_replace_rejected_ones() {
    for kind in KINDS {
        let pod = Pod::start(kind, 3_600).await;
        pod.cloud.lock().outage = 2;
        for issued in 1..=2 {
            futures_util::future::try_join_all((0..8).map(|_| pod.put())).await.unwrap();
            let mut cloud = pod.cloud.lock();
            assert_eq!(cloud.issued.len(), issued, "{kind:?}");
            // As if this machine's clock were an hour behind.
            cloud.issued.fill(SystemTime::now());
        }
    }
}

#[tokio::test]
async fn errors_name_their_cause_but_no_token() {
    let causes = [
        "400 InvalidIdentityToken; check AWS_WEB_IDENTITY_TOKEN_FILE",
        "(InvalidTokenException: the token is not valid); check the AWS_CONTAINER_",
    ];
    for (kind, cause) in KINDS.into_iter().zip(causes) {
        let pod = Pod::start(kind, 0).await;
        std::fs::write(&pod.token_file, "forged.jwt").unwrap();
        let message = pod.put().await.unwrap_err();
        assert!(message.contains(cause) && !message.contains("forged"), "{message}");
        std::fs::write(&pod.token_file, "\n").unwrap();
        assert!(pod.put().await.unwrap_err().ends_with("is empty"));
        std::fs::remove_file(&pod.token_file).unwrap();
        assert!(pod.put().await.unwrap_err().contains("cannot read the token file"));
        pod.rotate_token("second.jwt");
        let message = pod.put().await.unwrap_err();
        assert!(message.contains("400 ExpiredToken"), "{message}");
        assert_eq!(pod.cloud.lock().issued.len(), 2, "new credentials are tried only once");
    }
}
