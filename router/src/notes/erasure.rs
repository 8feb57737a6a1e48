//! Keeps the erasure of one scroll from passing for that of a folder or a pattern.

use ranch_proto::schema::{ListVersions, RangeOp, ScanScrolls};
use ranch_proto::{Coordinate, Pattern};

use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::error::OperationError;
use crate::notes::history;
use crate::notes::pages::Pages;

/// The path of a scroll, read as a pattern.
pub struct OtherReading {
    pub pattern: Pattern,
    /// Whether the client has said that it means only the scroll.
    pub is_ruled_out: bool,
}

impl OtherReading {
    /// Fails if the pattern selects a current or deleted scroll besides the one that `op` names.
    pub async fn check(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        op: &RangeOp,
    ) -> Result<(), ApiError> {
        let own = Coordinate::parse(&op.from)?.to_key();
        for deleted in [false, true] {
            let (phext, pattern) = (op.phext.clone(), self.pattern.to_wire());
            let scan = ScanScrolls {
                phext,
                pattern,
                deleted,
                with_erased: true,
                hashes: Some(false),
                ..ScanScrolls::default()
            };
            // Up to two keys can belong to the named scroll.
            let mut pages = Pages::new(call, caller, scan, Some(3))?;
            while let Some(page) = pages.try_next().await? {
                for found in page.scrolls.iter().filter(|it| it.coordinate != own) {
                    if is_stored_at(call, caller, &op.phext, &own, &found.coordinate).await? {
                        continue;
                    }
                    let given = self.pattern.to_string();
                    return Err(if self.is_ruled_out {
                        OperationError::OnlyFolderHasHistory { given }.into()
                    } else {
                        OperationError::NotOneScroll { given }.into()
                    });
                }
            }
        }
        Ok(())
    }
}

/// Whether an earlier release has stored a path's scroll under this padded key. The coordinate with
/// that key may instead have its own scroll, with other versions.
async fn is_stored_at(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
    path: &[u8],
    key: &[u8],
) -> Result<bool, ApiError> {
    let newest = |key: &[u8]| {
        let (phext, coordinate) = (phext.to_owned(), key.to_vec().into());
        let list = ListVersions { phext, coordinate, limit: 1, ..ListVersions::default() };
        history::list_at(call, caller, list)
    };
    Ok(Coordinate::legacy_key(path).is_some_and(|it| it == key)
        && Coordinate::is_padded_key(key)
        && newest(path).await? == newest(key).await?)
}
