//! Counts the rows that a thread reads, so that tests can check what an entry costs.

use std::cell::Cell;

use ranch_platform::host::{self, Cost};

thread_local! {
    /// Rows, and the bytes of their keys and values.
    static READ: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// Counts a row, or a lookup that has found none.
#[inline]
pub(crate) fn count(key: &[u8], value: Option<&[u8]>) {
    let (rows, bytes) = READ.get();
    READ.set((rows + 1, bytes + (key.len() + value.map_or(0, <[u8]>::len)) as u64));
}

/// Does the work of an entry, reports the rows and bytes that it reads, and raises `max` to them.
pub(crate) fn measure<T>(max: &mut (u64, u64), apply: impl FnOnce() -> T) -> T {
    READ.set((0, 0));
    let result = apply();
    let (rows, bytes) = READ.get();
    *max = (max.0.max(rows), max.1.max(bytes));
    if let Some(simulator) = host::simulator() {
        simulator.record_cost(Cost::RowsRead, rows);
        simulator.record_cost(Cost::BytesRead, bytes);
    }
    result
}
