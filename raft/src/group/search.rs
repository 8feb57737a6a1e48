//! Runs searches on threads of their own, with lower priority than other reads.

use std::time::{Duration, Instant};

use ranch_proto::ShardError;
use ranch_proto::schema::{ReadReply, SearchScrolls, read_reply};

use crate::background;
use crate::state::{ReadError, ShardReader};

/// Maximum time that a search waits for others.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Time of a search if the request specifies none.
const TIME: Duration = Duration::from_secs(2);
/// Maximum time of a search.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Searches until there are enough results or time runs out. Ends early if the caller goes away.
pub(super) async fn search(
    reader: &ShardReader,
    tenant: String,
    request: SearchScrolls,
) -> Result<Result<ReadReply, ReadError>, ShardError> {
    let permit = tokio::time::timeout(WAIT_MAX, reader.search_permit(&tenant)).await;
    let Some(permit) = permit.ok().flatten() else {
        let detail = "too many searches are running: try again".to_owned();
        return Err(ShardError::Overloaded { detail });
    };
    let time = match request.time_ms {
        0 => TIME,
        ms => TIME_MAX.min(Duration::from_millis(ms.into())),
    };
    let reader = reader.clone();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let unavailable = |detail: String| ShardError::Unavailable { detail };
    let work = move || {
        let deadline = Instant::now() + time;
        let may_continue = || Instant::now() < deadline && !sender.is_closed();
        let applied = reader.applied();
        let found = reader.search(&tenant, &request, permit.helpers(), &may_continue);
        drop(permit);
        let reply = |found| ReadReply { applied, kind: Some(read_reply::Kind::Search(found)) };
        // The caller may have gone away.
        let _ = sender.send(found.map(reply));
        reader.maintain_search_index(&tenant);
    };
    background::spawn("search".to_owned(), work).map_err(|error| unavailable(error.to_string()))?;
    receiver.await.map_err(|_| unavailable("the search failed".to_owned()))
}
