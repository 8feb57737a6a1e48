//! Paths of the API.

/// Path prefix of all endpoints except health.
pub const BASE: &str = "/api/v2/";

/// Path prefix of well-known URIs (RFC 8615).
pub const WELL_KNOWN: &str = "/.well-known/";

/// Path of the Model Context Protocol.
pub const MCP: &str = "/mcp";

/// The verb of an endpoint's path: `insert` of `/api/v2/insert`, `read` of `/api/v2/read/1.1.1/…`,
/// `mcp` of `/mcp`; empty for other paths outside the API.
pub fn verb(path: &str) -> &str {
    if path == MCP {
        return "mcp";
    }
    let rest = path.strip_prefix(BASE).unwrap_or_default();
    rest.split('/').next().unwrap_or_default()
}
