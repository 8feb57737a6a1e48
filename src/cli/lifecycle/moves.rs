//! Waits for moves of replicas, with a progress bar.

use std::time::Duration;

use ranch_api::admin::ClusterResponse;

use super::super::error::CliError;
use super::super::http::Call;
use super::super::options::AdminArgs;
use super::super::output;

/// Between two looks.
const INTERVAL: Duration = Duration::from_millis(500);

/// Waits until no node of this name is in the ranch.
pub async fn wait_until_removed(admin: &AdminArgs, name: &str) -> Result<(), CliError> {
    let (http, _) = admin.http()?;
    let question = Call::get("/api/v2/admin/cluster", "reading the progress of moves");
    let bar = output::progress(0, "replicas");
    let mut total = 0;
    loop {
        match http.ask_json::<ClusterResponse>(&question).await {
            Ok(ClusterResponse { cluster, .. }) => {
                if cluster.nodes.iter().all(|node| node.name != name) {
                    bar.finish_and_clear();
                    return Ok(());
                }
                let left = cluster.moves.map_or(0, |moves| moves.running + moves.waiting);
                total = total.max(left);
                bar.set_length(total);
                bar.set_position(total - left);
            }
            // The router may be unavailable for a moment. The moves continue without it.
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
