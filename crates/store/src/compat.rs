//! Code for rows that released versions have written in older formats.

pub(crate) mod change_backfill;
