//! The stored totals of tenants and phexts.

pub(crate) mod contents_totals;
pub(crate) mod totals_rows;
