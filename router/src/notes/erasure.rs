//! Keeps the erasure of one scroll from passing for that of a folder or a pattern.

use ranch_proto::schema::{RangeOp, ScanScrolls};
use ranch_proto::{Coordinate, Pattern};

use crate::forwarding::{ApiError, Call, Caller};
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
        // Earlier releases stored some paths with padding.
        let own =
            [Coordinate::legacy_key(&own).filter(|it| Coordinate::is_padded_key(it)), Some(own)];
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
            let mut pages = Pages::new(call, caller, scan, Some(own.len() as u64 + 1))?;
            while let Some(page) = pages.try_next().await? {
                if page.scrolls.iter().any(|it| !own.contains(&Some(it.coordinate.to_vec()))) {
                    let given = self.pattern.to_string();
                    return Err(if self.is_ruled_out {
                        ApiError::OnlyFolderHasHistory { given }
                    } else {
                        ApiError::NotOneScroll { given }
                    });
                }
            }
        }
        Ok(())
    }
}
