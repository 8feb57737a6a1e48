//! The JSON of the admin API. The router serialises these types, and the command line deserialises
//! them.
//!
//! The members of an object keep their names and meanings. A new member is optional for readers,
//! because the router may be older than the command line.

mod backup;
mod check;
mod cluster;
mod growth;
mod load;
mod nodes;
mod notifications;
mod recovery;
mod round_trips;
mod secret_setting;
mod tenants;
mod tolerance;
mod verify;

pub use backup::{
    BackupClaim, BackupInfo, BackupRepository, BackupResult, BackupTrigger, BeginRestoreResponse,
    ExistingTenant, ExistingTenants, ExpectedTotals, ExportPiece, ExportPieces, ExportedTenant,
    ExportedTenants, FinishRestoreResponse, RestoredChunk, ShardExport, TenantGroup,
    UnfinishedRestore,
};
pub use check::{Check, Finding, Severity};
pub use cluster::{
    Backlog, CatchUp, Cluster, ClusterResponse, LastBackup, MissingSchedule, Moves, Moving, Node,
    Router, Shard, Task, TenantCount, TenantShard, Versions, build_name, split_build_name,
};
pub use growth::{
    ClusterChanges, ClusterPlan, ClusterSettings, Growth, MovePhase, MoveReason, PlanStep,
    PlannedNode, ShardSize, StepKind, TenantMove, TenantMoveResponse,
};
pub use load::{LoadResponse, TenantRates};
pub use nodes::{
    FinishUpgradeResponse, NodeResponse, RevokedCertificate, RevokedTokens, TokenRequest,
    TokenResponse, TransferResponse,
};
pub use notifications::{
    HOLD_S_DEFAULT, HOLD_S_MAX, NotificationSettings, NotificationStatus, NotifiedProblem,
    WebhookFormat,
};
pub use recovery::{Loss, RecoverRequest, RecoverResponse, RestartedGroup};
pub use round_trips::{RoundTrip, ShortTimeout};
pub use secret_setting::{SecretChange, SecretRevision, SecretValue};
pub use tenants::{NewTenant, ProfileName, UNSAVED_REVISION};
pub use tolerance::{Healing, NodeHealing, Tolerance};
pub use verify::{Verdict, VerifiedReplica, VerifiedShard, VerifyResponse};
