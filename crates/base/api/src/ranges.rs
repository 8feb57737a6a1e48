//! The results of operations on many scrolls, and the differences between two revisions.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Scrolls that move together, each to its own address.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Moves {
    /// Up to 1,000 moves. No address may occur twice.
    pub moves: Vec<Move>,
}

/// The address of one scroll, and its new one. Neither stands for a folder.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Move {
    pub from: String,
    pub to: String,
}

/// What a move, copy, deletion, restore or erasure has done, or would do.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct RangeReport {
    /// False if the operation is not complete. Repeat the request to wait for it.
    pub done: bool,
    /// Its id in `operations`. Present unless the operation is done, or
    /// still waits for another one on the same scrolls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub id: Option<String>,
    pub dry_run: bool,
    /// Scrolls changed so far; for an erasure, versions.
    pub scrolls: u64,
    /// Scrolls found to change so far.
    pub total: u64,
    /// Size of the written and the deleted texts.
    pub bytes: u64,
    pub created: u64,
    pub replaced: u64,
    /// Does not include the sources of a move.
    pub deleted: u64,
    /// Scrolls that a restore leaves as they are, because their version has expired or is lost.
    /// For a move, notes whose links were not updated because they are too large or not UTF-8.
    pub skipped: u64,
    /// The tenant's revision afterwards.
    pub revision: u64,
    /// The tenant's revision before the first change. A restore to this revision undoes the
    /// operation.
    pub undo_at: u64,
    /// Whether a restore to `undo_at` with `operation=true` undoes all changes: the history has the
    /// versions that it needs. Present once scrolls have been changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub undoable: Option<bool>,
    /// The first 100 changes of a dry run.
    pub changes: Vec<PlannedChange>,
    /// Present for a move with `update_links`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub links: Option<LinkReport>,
    /// Present for an erasure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub erasure: Option<ErasureReport>,
    /// Present if a restore with `by` cannot undo all changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kept: Option<KeptChanges>,
    /// For a restore with `by`, from cluster version 9 on: the first 100 scrolls whose version from
    /// before the key's changes is lost or has expired, or whose life the key may have shortened
    /// with a `touch`. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<MissedScroll>,
    /// Likewise: true if `at` precedes the history, so that further changes by the key may remain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct MissedScroll {
    pub p: String,
    pub coordinate: String,
}

/// The scrolls in which an author's changes remain.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct KeptChanges {
    pub total: u64,
    /// The first 100. `diff` with `by` lists all.
    pub scrolls: Vec<KeptScroll>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct KeptScroll {
    pub p: String,
    pub coordinate: String,
    pub reason: Obstacle,
}

/// Why an undo leaves an author's changes in a scroll.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// Another change follows the author's last one, and cannot be merged with its undo.
    ChangedLater,
    /// Such a change lies between the author's, so only those after it are undone.
    ChangedBetween,
    /// The author has moved the scroll here, and the undo does not bring back its source.
    MovedHere,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ChangedLater => "changed again since",
            Self::ChangedBetween => "changed by someone else in between; undone only back to there",
            Self::MovedHere => "moved here from a path that is reused or not selected",
        })
    }
}

/// Where an erasure has removed versions, and where their texts may still be.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct ErasureReport {
    /// The first 100 addresses.
    pub erased: Vec<ErasedVersions>,
    /// The first 100 addresses that the key may read.
    pub kept: Vec<KeptText>,
    /// False if further addresses are affected, apart from those that the pattern selects.
    pub complete: bool,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct ErasedVersions {
    pub p: String,
    pub coordinate: String,
    pub versions: u64,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct KeptText {
    pub p: String,
    pub coordinate: String,
    pub reason: KeptReason,
}

/// Why an address may still have an erased text.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeptReason {
    /// The text was copied to or from this scroll.
    Copy,
    /// The scroll has moved here, and its current text stays.
    Current,
    /// The scroll has versions here, which the key may not write.
    ReadOnly,
    /// The address has further versions, which are not known to descend from the erased ones.
    OtherVersions,
}

/// The links that a move has updated, or would update.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct LinkReport {
    pub updated: u64,
    /// The notes that have these links.
    pub notes: u64,
    /// The first 100 links of a dry run.
    pub changes: Vec<LinkChange>,
    /// Names the notes, canvases and bases in which links could not be updated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub warning: Option<String>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct LinkChange {
    /// The address of the note before the move.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required)]
    pub coordinate: String,
    /// The same as `coordinate`.
    pub c: String,
    /// The path in the link, as it is written before and after the move.
    pub old: String,
    pub new: String,
}

/// A change that a dry run has found.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct PlannedChange {
    pub p: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required)]
    pub coordinate: String,
    /// The same as `coordinate`.
    pub c: String,
    pub change: Effect,
    /// The coordinate from which the text is moved or copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub from: Option<String>,
}

/// What happens to a scroll.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    Created,
    Replaced,
    Deleted,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "created",
            Self::Replaced => "replaced",
            Self::Deleted => "deleted",
        })
    }
}

/// A page of the scrolls whose texts differ between two revisions.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct Differences {
    pub results: Vec<ScrollDifference>,
    /// The two compared revisions. Pass them together with `after`, so that all pages compare the
    /// same revisions.
    pub at: u64,
    pub until: u64,
    /// The value of the parameter `after` for the next page.
    #[schema(required)]
    pub next: Option<String>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct ScrollDifference {
    pub p: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required)]
    pub coordinate: String,
    /// The same as `coordinate`.
    pub c: String,
    pub change: Effect,
    /// The version at `at`, if there was a scroll.
    #[schema(required)]
    pub before: Option<ComparedVersion>,
    /// The version at `until`, if there was a scroll.
    #[schema(required)]
    pub after: Option<ComparedVersion>,
    /// With `by`: why a restore would not undo all of the author's changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kept: Option<Obstacle>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct ComparedVersion {
    pub revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required, nullable = false)]
    pub bytes: Option<u64>,
    /// The same as `bytes`.
    pub size: u64,
    pub modified: String,
    /// Present if the version is a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub media_type: Option<String>,
}
