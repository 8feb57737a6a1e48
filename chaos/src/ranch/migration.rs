//! A ranch that begins with the data of a release, and migrates it under load.

use std::path::PathBuf;

use http::Method;
use ranch_proto::versions::FORMATS;
use serde_json::Value;

use super::{ADMIN_KEY, Ranch, START_LIMIT};
use crate::error::HarnessError;
use crate::layout::Layout;
use crate::nemesis::is_healthy;
use crate::tool;
use crate::wait::until;

/// The directories of three nodes with four shards, for each release whose cluster version the
/// previous release serves.
const RELEASED_NODES: [&[u8]; 2] = [
    include_bytes!("../../../tests/lifecycle/released/0.8.0/nodes.tar.gz"),
    include_bytes!("../../../tests/lifecycle/released/0.9.0/nodes.tar.gz"),
];

impl Ranch {
    /// As [`Ranch::launch`], with the data of a release that `seed` selects. The ranch stays at
    /// the oldest served cluster version until [`Ranch::finish_upgrade`].
    pub async fn launch_released(
        binary: impl Into<PathBuf>,
        layout: &Layout,
        seed: u64,
    ) -> Result<Self, HarnessError> {
        let mut ranch = Self::prepare(binary, &Layout { hold_version: true, ..layout.clone() })?;
        let archive = ranch.dir().join("released.tar.gz");
        let nodes = RELEASED_NODES[seed as usize % RELEASED_NODES.len()];
        std::fs::write(&archive, nodes).map_err(HarnessError::io("writing an archive"))?;
        let (archive, dir) = (archive.to_string_lossy(), ranch.dir().to_string_lossy());
        tool::run("tar", &["xzf", &archive, "-C", &dir])?;
        ranch.start_all()?;
        ranch.wait_ready().await?;
        Ok(ranch)
    }

    /// Restarts nodes until all run the binary under test, and raises the cluster version, which
    /// starts the migration. From then on, the other binary is a copy of the binary under test.
    pub async fn finish_upgrade(&mut self) -> Result<(), HarnessError> {
        let binary = self.binary.clone();
        for id in self.node_ids() {
            let node = self.node(id)?;
            if node.program() != binary {
                node.stop(START_LIMIT).await?;
                node.set_program(&binary);
                node.start()?;
                self.wait_cluster("the upgraded node", START_LIMIT, is_healthy).await?;
            }
        }
        self.provide_other_binary(None)?;
        self.raise_version().await
    }

    /// Raises the cluster version as soon as all nodes and routers support the newest one.
    pub async fn raise_version(&self) -> Result<(), HarnessError> {
        let mut admin = self.client(Some(ADMIN_KEY));
        until("the newest cluster version", START_LIMIT, async || {
            let response = admin.call(Method::POST, "/api/v2/admin/cluster/upgrade/finish").await;
            let versions: Value = serde_json::from_slice(&response.ok()?.body).ok()?;
            (versions["cluster_version"] == FORMATS.max).then_some(())
        })
        .await
    }
}
