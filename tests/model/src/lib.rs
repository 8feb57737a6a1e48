//! An executable specification of the API of a tenant, and the means to compare Ranch with it.
//!
//! | module | |
//! |---|---|
//! | [`op`] | the operations |
//! | [`spec`] | what each operation means. Begin here |
//! | [`shape`] | how the specification describes the responses that it allows |
//! | [`generate`] | chooses the features, limits and operations of a seed |
//! | [`http`] | turns an operation into requests, and responses into JSON |
//! | [`session`] | sends operations through a [`Driver`], and checks the responses |
//! | [`shrink`](mod@shrink) | shortens the operations of a failure |
//! | [`coverage`] | counts operations, routes and statuses |
//!
//! The crate does no I/O, reads no clock, and depends on no other crate of Ranch, so it cannot
//! share a mistake with them. To test a cluster, implement [`Driver`] and run a seed:
//!
//! ```text
//! let setup = Setup::random(seed, driver.environment());
//! let mut session = Session::open(driver, setup).await?;   // creates the tenant and its keys
//! session.generate(300).await?;                            // may be called again
//! coverage.add(session.coverage());
//! ```
//!
//! Each session has a tenant of its own and sends one request at a time, so several sessions can
//! share a cluster. With [`Environment::has_faults`], a session repeats each request under one
//! idempotency key until it knows the outcome. A [`Failure`] prints as a shell script.
//!
//! Deliberately absent: concurrent clients of one tenant, which the checkers of `chaos` cover, and
//! the loss of data. After a recovery or a restore from a backup, open a new session.

pub mod coverage;
pub mod generate;
pub mod http;
pub mod op;
pub mod session;
pub mod shape;
pub mod shrink;
pub mod spec;

pub use coverage::Coverage;
pub use generate::setup::{Environment, Feature, Features, Limits, Setup};
pub use http::{Request, Response};
pub use op::{Fault, Op};
pub use session::{Driver, Failure, Session};
pub use shrink::shrink;
