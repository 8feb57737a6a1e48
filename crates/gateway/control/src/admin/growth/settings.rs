//! `PATCH admin/cluster`: adds shards, and changes the number of replicas and other settings.

use http::StatusCode;
use ranch_api::admin::{ClusterChanges, ClusterSettings};
use ranch_config::{REPLICAS_MAX, SHARDS_MAX};
use ranch_placement::{
    LayoutChange, PAUSE_S_MAX, Survey, adds_shards, available_nodes, goals, paused_s, replan,
    tenants_to_grow,
};
use ranch_proto::child_key::ChildKeyError;
use ranch_proto::schema::{ChangeCluster, NewShard, Sizing, meta_command::Action};
use ranch_proto::{Directory, GroupId};
use ranch_router::toolkit::date::now_ms;
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::{FORCE, check_space, propose};
use crate::admin::tenants::input;
use crate::cluster::tenant_moves;

pub async fn change(call: &Call<'_>, body: &[u8]) -> Result<Response, ApiError> {
    let changes: ClusterChanges = input::json(body)?;
    check_ranges(changes)?;
    // This route is available while an old cluster waits for its upgrade.
    if changes.child_keys.is_some() && !call.app.directory().read().has_child_keys() {
        return Err(ChildKeyError::Version.into());
    }
    let changes_healing = changes.replace_dead_after_s.or(changes.pause_healing_s).is_some();
    if changes_healing && !call.app.directory().read().has_healing() {
        return Err(ApiError::UpgradePending { at: call.app.directory().read().version() });
    }
    let (force, survey) = (call.query.flag("force")?, call.app.survey_with_moves().await);
    let new_shards = plan_shards(&call.app.directory().read(), &survey, changes, force);
    let ClusterChanges { shards, replicas, balance_tenants, auto_shards, child_keys, .. } = changes;
    // Every cluster has outgrown the empty sizing, so it reviews its shards now.
    let sizing = (auto_shards == Some(true)).then(Sizing::default);
    let auto_shards = auto_shards.or(shards.and(Some(false)));
    let action = new_shards.map(|new_shards| {
        Action::ChangeCluster(ChangeCluster {
            shards,
            new_shards,
            replicas,
            balance_tenants,
            auto_shards,
            sizing,
            forbids_child_keys: child_keys.map(|is_on| !is_on),
            replace_dead_after_s: changes.replace_dead_after_s,
            pause_healing_s: changes.pause_healing_s,
        })
    });
    propose(call, action, "change cluster", "").await?;
    let directory = call.app.directory().read();
    let settings = ClusterSettings {
        shards: directory.shards.len() as u32,
        replicas: tenant_moves::replicas(&directory),
        balance_tenants: directory.cluster.as_ref().is_some_and(|it| it.balance_tenants),
        auto_shards: adds_shards(&directory, survey.statuses.values()),
        child_keys: directory.cluster.as_ref().is_some_and(|it| !it.forbids_child_keys)
            && directory.has_child_keys(),
        replace_dead_after_s: directory.cluster.as_ref().and_then(|it| it.replace_dead_after_s),
        healing_paused_s: paused_s(&directory, now_ms()),
        tenants_to_move: tenants_to_grow(&directory).len() as u64,
    };
    Ok(response::json(StatusCode::OK, &settings))
}

fn check_ranges(changes: ClusterChanges) -> Result<(), ApiError> {
    let refuse = |field, expected| Err(ApiError::BadParameter { field, expected });
    if changes == ClusterChanges::default() {
        let detail = "give at least one of shards, replicas and balance_tenants, or auto_shards \
                      or child_keys, replace_dead_after_s or pause_healing_s"
            .to_owned();
        return Err(ApiError::BadJson { detail });
    }
    if changes.shards.is_some_and(|shards| !(1..=SHARDS_MAX).contains(&shards)) {
        return refuse("shards", "a number from 1 to 1024");
    }
    if changes.replicas.is_some_and(|count| count.is_multiple_of(2) || count > REPLICAS_MAX) {
        let expected = "1, 3, 5 or 7; an even number survives no more failures than one less";
        return refuse("replicas", expected);
    }
    if changes.replace_dead_after_s.is_some_and(|it| !matches!(it, 0 | 10..=31_536_000)) {
        return refuse("replace_dead_after_s", "0 (never), or from 10 seconds to 365 days");
    }
    if changes.pause_healing_s.is_some_and(|seconds| seconds > PAUSE_S_MAX) {
        return refuse("pause_healing_s", "at most 7 days");
    }
    Ok(())
}

/// Chooses the nodes of added shards, and checks that the nodes have space for the additional
/// replicas, unless the change is forced.
fn plan_shards(
    directory: &Directory,
    survey: &Survey,
    changes: ClusterChanges,
    force: bool,
) -> Result<Vec<NewShard>, ApiError> {
    let (before, replicas_before) = (goals(directory), tenant_moves::replicas(directory));
    let count = changes.shards.unwrap_or(0).max(before.len() as u32);
    let replicas = changes.replicas.unwrap_or(replicas_before) as usize;
    let changes_replicas = replicas != replicas_before as usize;
    let (available, is_growing) = (available_nodes(directory), count as usize > before.len());
    // The meta group refuses more replicas than there are nodes.
    if !(is_growing || changes_replicas)
        || (changes_replicas && replicas > directory.nodes_for_replicas())
    {
        return Ok(Vec::new());
    }
    let mut running = available.clone();
    running.retain(|(node, _)| survey.statuses.contains_key(node));
    // Existing shards get the rest of their replicas when the other nodes return.
    let members = directory.nodes.values().filter(|node| !node.leaving).count();
    let needed = if is_growing { replicas.min(members) } else { replicas / 2 + 1 };
    if running.len() < needed {
        let reason = format!(
            "the change needs {needed} running nodes, and {} answer; see `ranch status`",
            running.len()
        );
        return Err(ApiError::NotNow { reason });
    }
    let mut shards = before.clone();
    shards.extend((before.len() as u32 + 1..=count).map(|id| (GroupId(id), Vec::new())));
    let planned = replan(&running, &shards, replicas, &survey.loads(directory));
    let added = shards.iter().zip(planned).skip(before.len());
    let new_shards = added
        .map(|((id, _), nodes)| NewShard { id: id.0, nodes: nodes.iter().map(|it| it.0).collect() })
        .collect();
    let change = LayoutChange { replicas: Some(replicas), new_shards, ..LayoutChange::default() };
    if !force {
        check_space(directory, survey, &change)?;
    }
    Ok(change.new_shards)
}

pub const CHANGE: Description = Description::new(
    "Add shards, change the number of replicas, pause healing, or change another setting",
    &[FORCE],
    &[json::<ClusterSettings>(200, "The new settings.")],
)
.with_json::<ClusterChanges>();
