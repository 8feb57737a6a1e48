//! A router serves its `OpenAPI` description, and schemathesis finds no response that contradicts
//! it.

use std::process::Command;

use ranch_chaos::ranch::ADMIN_KEY;

use crate::support::programs::skip;
use crate::support::{ranch_with, text};

/// Exit status of the script if schemathesis cannot be installed.
const NOT_INSTALLABLE: i32 = 3;

#[tokio::test]
async fn responses_match_the_openapi_description() {
    let (ranch, key) = ranch_with("will").await;
    for key in [key.as_str(), ADMIN_KEY] {
        let answer = ranch.client(Some(key)).get("/api/v2/openapi.json").await.unwrap();
        let document: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!((answer.status, document["openapi"].as_str()), (200, Some("3.1.0")));
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/schemathesis");
    // schemathesis writes files into its working directory.
    let output = Command::new(script)
        .args([ranch.url(), key, ADMIN_KEY.to_owned()])
        .current_dir(ranch.dir())
        .output()
        .unwrap();
    let message = format!("{}\n{}", text(&output.stdout), text(&output.stderr));
    if output.status.code() == Some(NOT_INSTALLABLE) {
        eprintln!("{message}");
        return skip("schemathesis cannot be installed");
    }
    assert!(output.status.success(), "{message}");
}
