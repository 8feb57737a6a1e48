//! Checks the new binary before anything is changed.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use ranch_api::admin::{Cluster, Node, Versions, build_name};
use ranch_cli::build;
use ranch_proto::versions::{SupportedVersions, VersionRange};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::UpgradeError;

/// Maximum time for the binary to print its versions.
const VERSIONS_TIMEOUT: Duration = Duration::from_secs(20);

/// Output of `ranch versions`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BinaryVersions {
    pub version: String,
    /// The commit that it was built from, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Cluster versions that it supports.
    pub formats: Versions,
    /// Protocols that it supports.
    pub protocols: Versions,
}

impl BinaryVersions {
    /// The versions of this binary.
    pub fn ours() -> Self {
        let SupportedVersions { formats, protocols } = SupportedVersions::ours();
        let (version, commit) = (build::VERSION.to_owned(), build::commit().map(str::to_owned));
        Self { version, commit, formats: formats.into(), protocols: protocols.into() }
    }

    pub fn build(&self) -> String {
        build_name(&self.version, self.commit.as_deref())
    }

    /// Whether a node runs this build. Builds without a commit may differ only in their formats.
    pub fn runs_on(&self, node: &Node) -> bool {
        let protocols_match = node.protocols.is_none_or(|protocols| protocols == self.protocols);
        node.build() == self.build() && node.formats == self.formats && protocols_match
    }
}

/// A binary to upgrade to.
#[derive(Debug)]
pub struct Binary {
    /// Absolute path of the binary or its package.
    pub path: PathBuf,
    pub bytes: u64,
    /// The binary's path within the Debian package, if the file is one.
    pub in_package: Option<&'static str>,
    pub versions: BinaryVersions,
    /// A package's binary, for machines that run none from a package, and its directory.
    pub unpacked: Option<(Box<Self>, TempDir)>,
}

impl Binary {
    /// Runs the binary to find out its versions.
    pub async fn inspect(path: &Path) -> Result<Self, UpgradeError> {
        let shown = path.to_owned();
        let unusable = |reason: String| UpgradeError::Unusable { path: shown.clone(), reason };
        let path = path.canonicalize().map_err(|error| unusable(error.to_string()))?;
        let bytes = path.metadata().map_err(|error| unusable(error.to_string()))?.len();
        let is_package = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("deb"));
        if is_package {
            let (dir, inside) = unpack(&path).map_err(|error| unusable(error.to_string()))?;
            let bare = Box::pin(Self::inspect(&dir.path().join(inside))).await;
            let bare = bare.map_err(|error| match error {
                UpgradeError::Unusable { reason, .. } => unusable(reason),
                other => other,
            })?;
            let (versions, unpacked) = (bare.versions.clone(), Some((Box::new(bare), dir)));
            return Ok(Self { path, bytes, in_package: Some(inside), versions, unpacked });
        }
        let output = run_versions(&path, None).await.map_err(unusable)?;
        let versions = serde_json::from_slice(&output.stdout)
            .map_err(|_| unusable("it does not print the versions that it supports".to_owned()))?;
        Ok(Self { path, bytes, in_package: None, versions, unpacked: None })
    }

    /// Runs `ranch versions` again, with an environment variable. Not for a package.
    pub async fn run_versions(&self, variable: (&str, String)) -> Result<Output, UpgradeError> {
        let unusable = |reason| UpgradeError::Unusable { path: self.path.clone(), reason };
        run_versions(&self.path, Some(variable)).await.map_err(unusable)
    }

    /// Refuses a binary that is not compatible with the running ranch.
    pub fn check(&self, status: &Cluster) -> Result<(), UpgradeError> {
        let (formats, at) = (VersionRange::from(self.versions.formats), status.cluster_version);
        let version = self.versions.version.clone();
        if at < formats.min {
            return Err(UpgradeError::OldCluster { version, formats, at });
        }
        if at > formats.max {
            return Err(UpgradeError::ClusterVersion { version, formats, at });
        }
        for node in &status.nodes {
            let Some(theirs) = node.protocols else { continue };
            let (ours, theirs) =
                (VersionRange::from(self.versions.protocols), VersionRange::from(theirs));
            if ours.common(theirs).is_none() {
                let name = node.name.clone();
                return Err(UpgradeError::Protocol { version, ours, name, theirs });
            }
        }
        Ok(())
    }
}

async fn run_versions(program: &Path, variable: Option<(&str, String)>) -> Result<Output, String> {
    let mut command = tokio::process::Command::new(program);
    let output = command.arg("versions").envs(variable).stdin(Stdio::null()).kill_on_drop(true);
    tokio::time::timeout(VERSIONS_TIMEOUT, output.output())
        .await
        .map_err(|_| "it did not print its versions in time".to_owned())?
        .map_err(|error| error.to_string())
}

/// Unpacks a Debian package, and returns the binary's path within it.
fn unpack(package: &Path) -> io::Result<(TempDir, &'static str)> {
    let dir = tempfile::tempdir()?;
    let ended = std::process::Command::new("dpkg-deb")
        .arg("--extract")
        .args([package, dir.path()])
        .output();
    let ended = ended.map_err(|error| io::Error::other(format!("cannot run dpkg-deb: {error}")))?;
    if !ended.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&ended.stderr).trim()));
    }
    let mut places = ["usr/bin/ranch", "usr/local/bin/ranch"].into_iter();
    let inside = places.find(|inside| dir.path().join(inside).is_file());
    Ok((dir, inside.ok_or_else(|| io::Error::other("it is not a package of Ranch"))?))
}
