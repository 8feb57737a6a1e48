//! Tests of the command line: `ranch up`, import and export, and error messages.

mod ambiguity;
mod bench;
mod data_loss;
mod doctor;
mod everyday;
mod folders;
mod formats;
mod locks;
mod login;
mod meaning;
mod migration;
mod paths;
mod phexts;
mod refusals;
mod round_trip;
mod scripts;
mod scrolls;
mod shell;
mod sync;
mod tenants;
mod transfers;
mod tutorials;
mod unencrypted_addresses;
mod up;
mod up_maintenance;
