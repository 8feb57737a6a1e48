//! Real S3 servers on loopback, each with one bucket and fixed credentials.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;

use ranch_chaos::Ranch;
use ranch_chaos::layout::free_ports;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::support::programs::find_or_skip;
use crate::support::{LIMIT, binary, stdout, text};

pub const BUCKET: &str = "barn";
const KEY_ID: &str = "GK0123456789abcdef01234567";
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const REGION: &str = "pasture";
/// Where `MinIO` looks for its certificate, below its home directory.
const CERTS: &str = ".minio/certs";
const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
    <Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>\
    </ObjectLockConfiguration>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Ignores conditional writes.
    Garage,
    Minio,
    /// With a self-signed certificate.
    MinioWithTls,
    /// It has a key, but encrypts only on request.
    MinioWithKms,
    /// Its bucket has versioning, and retains each version for a day.
    MinioWithObjectLock,
}

pub struct S3Server {
    child: Option<Child>,
    kind: Kind,
    program: PathBuf,
    pub addr: SocketAddr,
    pub secret: &'static str,
    dir: TempDir,
}

impl S3Server {
    /// `None` if the program is not installed.
    pub async fn launch(kind: Kind) -> Option<Self> {
        let program = find_or_skip(if kind == Kind::Garage { "garage" } else { "minio" })?;
        let (ports, dir) = (free_ports(2).unwrap(), tempfile::tempdir().unwrap());
        let (addr, rpc) = (ports[0], ports[1]);
        let config = format!(
            "metadata_dir = 'meta'\ndata_dir = 'data'\nreplication_factor = 1\n\
             rpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '{addr}'\n"
        );
        fs::write(dir.path().join("garage.toml"), config).unwrap();
        if kind == Kind::MinioWithTls {
            let certified = rcgen::generate_simple_self_signed([addr.ip().to_string()]).unwrap();
            let certs = dir.path().join(CERTS);
            fs::create_dir_all(&certs).unwrap();
            fs::write(certs.join("public.crt"), certified.cert.pem()).unwrap();
            fs::write(certs.join("private.key"), certified.signing_key.serialize_pem()).unwrap();
        }
        let mut server = Self { child: None, kind, program, addr, secret: SECRET, dir };
        server.spawn();
        if kind == Kind::Garage {
            server.set_up_garage().await;
        } else {
            let is_locked = kind == Kind::MinioWithObjectLock;
            let header = format!("x-amz-bucket-object-lock-enabled: {is_locked}");
            let created = async || server.curl(&["-X", "PUT", "--header", &header], "").await;
            until("a bucket in MinIO", LIMIT, created).await.unwrap();
            if is_locked {
                server.curl(&["-X", "PUT", "--data", RETENTION], "?object-lock=").await.unwrap();
            }
        }
        server.wait_ready().await;
        Some(server)
    }

    pub fn certificate(&self) -> PathBuf {
        self.dir.path().join(CERTS).join("public.crt")
    }

    fn url(&self) -> String {
        let scheme = if self.kind == Kind::MinioWithTls { "https" } else { "http" };
        format!("{scheme}://{}", self.addr)
    }

    fn program(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(self.dir.path()).env_clear().env("HOME", self.dir.path());
        command.env("GARAGE_CONFIG_FILE", "garage.toml").kill_on_drop(true);
        command
    }

    fn spawn(&mut self) {
        let mut command = self.program();
        command.arg("server");
        if self.kind != Kind::Garage {
            command.args(["data", "--quiet", "--address", &self.addr.to_string()]).envs([
                ("MINIO_ROOT_USER", KEY_ID),
                ("MINIO_ROOT_PASSWORD", self.secret),
                ("MINIO_REGION", REGION),
                // No check for updates, and no second port.
                ("MINIO_UPDATE", "off"),
                ("MINIO_BROWSER", "off"),
            ]);
        }
        if self.kind == Kind::MinioWithKms {
            command.env("MINIO_KMS_SECRET_KEY", format!("test:{}=", "A".repeat(43)));
        }
        let log = File::create(self.dir.path().join("log")).unwrap();
        self.child = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    async fn set_up_garage(&self) {
        let run = async |args: &str| self.program().args(args.split(' ')).output().await.unwrap();
        let is_up = async || run("status").await.status.success().then_some(());
        until("Garage to start", LIMIT, is_up).await.unwrap();
        let id = stdout(&run("node id --quiet").await);
        for args in [
            format!("layout assign --zone z --capacity 1G {}", &id[..16]),
            "layout apply --version 1".to_owned(),
            format!("key import --yes -n test {KEY_ID} {SECRET}"),
            format!("bucket create {BUCKET}"),
            format!("bucket allow --read --write {BUCKET} --key {KEY_ID}"),
        ] {
            stdout(&run(&args).await);
        }
    }

    async fn wait_ready(&self) {
        let is_ready = async || self.curl(&[], "?list-type=2&max-keys=1").await;
        let ready = until("the S3 server", LIMIT, is_ready).await;
        assert!(ready.is_ok(), "{}", text(&fs::read(self.dir.path().join("log")).unwrap()));
    }

    pub async fn kill(&mut self) {
        self.child.take().unwrap().kill().await.unwrap();
    }

    pub async fn restart(&mut self) {
        self.spawn();
        self.wait_ready().await;
    }

    /// Makes `MinIO` reject the earlier credentials.
    pub async fn change_secret(&mut self, secret: &'static str) {
        self.kill().await;
        self.secret = secret;
        self.restart().await;
    }

    /// Sends a request with another client than that of Ranch. `None` if it fails.
    pub async fn curl(&self, args: &[&str], below_bucket: &str) -> Option<String> {
        let args = [&["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"], args].concat();
        self.request("s3", &args, &format!("/{BUCKET}{below_bucket}")).await
    }

    async fn request(&self, service: &str, args: &[&str], target: &str) -> Option<String> {
        let output = Command::new("curl")
            .env("CURL_CA_BUNDLE", self.certificate())
            .args(["--disable", "--silent", "--fail", "--noproxy", "*", "--aws-sigv4"])
            .arg(format!("aws:amz:{REGION}:{service}"))
            .args(["--user", &format!("{KEY_ID}:{}", self.secret)])
            .args(args)
            .arg(format!("{}{target}", self.url()))
            .output();
        let output = output.await.unwrap();
        output.status.success().then(|| text(&output.stdout))
    }

    /// The variables with temporary credentials of `MinIO` that permit only these actions.
    pub async fn credentials_for(&self, actions: &[&str]) -> [(&'static str, String); 3] {
        let actions: Vec<_> = actions.iter().map(|action| format!("s3:{action}")).collect();
        let rule = json!({"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]});
        let policy = format!("Policy={}", json!({"Version": "2012-10-17", "Statement": [rule]}));
        let args = ["--data", "Action=AssumeRole&Version=2011-06-15", "--data-urlencode", &policy];
        let issued = self.request("sts", &args, "/").await.expect("credentials");
        [
            ("AWS_ACCESS_KEY_ID", "<AccessKeyId>"),
            ("AWS_SECRET_ACCESS_KEY", "<SecretAccessKey>"),
            ("AWS_SESSION_TOKEN", "<SessionToken>"),
        ]
        .map(|(variable, tag)| {
            let (_, rest) = issued.split_once(tag).unwrap();
            (variable, rest.split('<').next().unwrap().to_owned())
        })
    }

    /// Limits the size of the bucket in `MinIO`.
    pub async fn set_quota(&self, bytes: u64) {
        let quota = json!({"quota": bytes, "size": bytes, "quotatype": "hard"}).to_string();
        let args =
            ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", "PUT", "--data", &quota];
        let target = format!("/minio/admin/v3/set-bucket-quota?bucket={BUCKET}");
        self.request("s3", &args, &target).await.expect("a quota");
    }

    /// Changes a bit on the disk of `MinIO` in each object of a folder that is large enough to have
    /// a file of its own. Returns their number.
    pub async fn damage_large_objects(&self, folder: &str) -> usize {
        let mut damaged = 0;
        for key in self.keys(folder).await {
            for entry in fs::read_dir(self.dir.path().join("data").join(BUCKET).join(key)).unwrap()
            {
                let part = entry.unwrap().path().join("part.1");
                if let Ok(mut bytes) = fs::read(&part) {
                    bytes[5_000] ^= 1;
                    fs::write(part, bytes).unwrap();
                    damaged += 1;
                }
            }
        }
        damaged
    }

    /// Keys of the first objects in a folder, whose name needs no encoding.
    pub async fn keys(&self, folder: &str) -> Vec<String> {
        let query = format!("?list-type=2&prefix={}%2F", folder.replace('/', "%2F"));
        let listing = self.curl(&[], &query).await.expect("a listing");
        let keys = listing.split("<Key>").skip(1).map(|rest| rest.split('<').next().unwrap());
        keys.map(str::to_owned).collect()
    }

    /// A command of `ranch` that uses this server, and no settings of the machine.
    pub fn ranch(&self, ranch: &Ranch, args: &[&str]) -> Command {
        let mut command = Command::from(binary());
        command.args(args).env_clear().kill_on_drop(true).envs([
            ("RANCH_URL", ranch.url().as_str()),
            ("RANCH_ADMIN_KEY", ADMIN_KEY),
            ("AWS_ENDPOINT_URL", self.url().as_str()),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", self.secret),
            ("AWS_REGION", REGION),
        ]);
        command
    }
}
