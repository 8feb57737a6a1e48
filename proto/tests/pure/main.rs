//! Tests of commands, coordinates, patterns and phext text. libphext 0.4 is the oracle for phexts.

#![cfg(test)]

mod arbitrary;
mod command;
mod coordinate;
mod grant;
mod matching;
mod meta_refusal;
mod old_pattern;
mod path;
mod pattern;
mod phext;
mod rename;
mod scroll_counts;
mod vectors;
