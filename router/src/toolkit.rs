//! What the [control plane](crate::ControlPlane) may use of a router, besides its
//! [routes](crate::routes) and options. Everything else is private to this crate.
//!
//! Add an item only if both crates need it, or if it must reach a node. Code that only the control
//! plane needs belongs there.

// A request, its caller, its router and its errors.
pub use crate::forwarding::{ApiError, App, Call, Caller, PartError, Problem, Row};
pub use crate::http::body::Incoming;
pub use crate::notes::error::SearchError;
pub use crate::paths::BASE;
pub use crate::truncate::truncate;

// Requests to nodes.
pub use crate::forwarding::cutting::take_group;
pub use crate::forwarding::forward::{
    DIRECTORY_TIMEOUT, Forward, ForwardError, TenantLocation, UploadId, text_of_upload,
};

// Changes of the cluster metadata.
pub use crate::forwarding::key_record::key_record;
pub use crate::forwarding::request::retries::retry_key;

// Metrics.
pub use crate::metrics::RouteLabel;
pub use crate::metrics::text::Page;

// Reading a whole tenant, for archives and backups.
pub use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
pub use crate::forwarding::response::output::Output;
pub use crate::notes::phexts::PhextPages;
pub use crate::notes::scrolls::REVISION;
pub use crate::notes::source::{PARTS_IN_FLIGHT_MAX, Source};

pub mod describe {
    pub use crate::describe::{
        BINARY, BINARY_BODY, Description, FLAG, IDEMPOTENCY_KEY, NUMBER, OBJECT, Parameter,
        ParameterLocation, Reply, SCROLL, STRING, TEXT_OR_JSON, argument, header, json, query,
        reply,
    };

    pub mod schema {
        pub use crate::describe::schema::{Derived, one_of};
    }
}

pub mod params {
    pub use crate::forwarding::request::params::{Query, is_given, path_argument};
}

pub mod body {
    pub use crate::forwarding::request::body::{BodyLimit, read};
}

pub mod response {
    pub use crate::http::response::{BodyError, JSON, Pieces, Response, empty, json, of, pieces};
}

pub mod date {
    pub use crate::http::date::{http, now_ms, parse_rfc3339, rfc3339};
}

pub mod auth {
    pub use crate::forwarding::auth::{Identity, find_key};
}

pub mod audit {
    pub use crate::forwarding::auth::audit::{Details, change, change_by_file};
}

pub mod confirmations {
    pub use crate::forwarding::auth::confirmations::confirm;
}

pub mod scope {
    pub use crate::forwarding::auth::scope::{explain, parse, show};
}

pub mod call_accounting {
    pub use crate::forwarding::accounting::call_accounting::check_limits;
}

pub mod key_commands {
    pub use crate::forwarding::accounting::key_commands::{BURST, burst};
}

pub mod tenant_loads {
    pub use crate::forwarding::accounting::tenant_loads::{LoadSample, sample};
}

pub mod authors {
    pub use crate::notes::authors::{is_key_id, is_reserved, passes_for};
}

pub mod exclusions {
    pub use crate::notes::exclusions::{check_count, parse};
}

pub mod expiry {
    pub use crate::notes::expiry::ttl_s;
}

pub mod pages {
    pub use crate::notes::pages::{Pages, coordinate};
}

pub mod phext_text {
    pub use crate::notes::phext_text::{encode, numeric};
}

pub mod range_report {
    pub use crate::notes::range_report::operation;
}
