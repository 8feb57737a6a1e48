//! Responses of S3 that real servers rarely send, from a scripted server on loopback.

use indicatif::ProgressBar;
use ranch_http_client::{Http, test_server};

use super::*;
use crate::storage::{Access, Lock};

fn response(status: u16, headers: &str, body: &str) -> &'static str {
    let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}");
    format!("{head}content-length: {}\r\n\r\n{body}", body.len()).leak()
}

fn ok(body: &str) -> &'static str {
    response(200, "", body)
}

fn failure(status: u16, code: &str) -> &'static str {
    response(status, "", &format!("<Error><Code>{code}</Code><Message>why</Message></Error>"))
}

fn page(keys: &[&str], next: Option<&str>) -> &'static str {
    let objects = keys.iter().map(|key| {
        format!("<Contents><Key>p/{key}</Key><ETag>&quot;e&quot;</ETag><Size>3</Size></Contents>")
    });
    let next = next.map(|token| format!("<NextContinuationToken>{token}</NextContinuationToken>"));
    ok(&format!(
        "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
         <IsTruncated>{}</IsTruncated>{}{}</ListBucketResult>",
        next.is_some(),
        next.clone().unwrap_or_default(),
        objects.collect::<Vec<_>>().concat()
    ))
}

/// A client of a server that sends these responses in turn.
async fn client(responses: &[&'static str], patience_s: u64) -> S3 {
    client_of(&test_server::start(responses.to_vec()).await, patience_s)
}

fn client_of(server: &Http, patience_s: u64) -> S3 {
    let variable = |name: &str| match name {
        "AWS_ENDPOINT_URL" => Some(server.base().to_owned()),
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("test".to_owned()),
        _ => None,
    };
    let location = S3Location::parse("barn/p").unwrap();
    let settings = Settings::new(&location, variable).unwrap();
    let console = Console { print_notice: |_| {}, create_bar: |_, _| ProgressBar::hidden() };
    S3::with_settings(&location, settings, Duration::from_secs(patience_s), console).unwrap()
}

#[tokio::test]
async fn throttling_failures_and_truncated_bodies_are_retried() {
    let truncated = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 3\r\n\r\nh";
    let responses =
        [failure(503, "SlowDown"), failure(400, "RequestTimeout"), truncated, ok("hay")];
    assert_eq!(client(&responses, 60).await.get("a").await.unwrap().unwrap(), b"hay");
}

#[tokio::test]
async fn a_pause_that_exceeds_the_patience_is_named() {
    for until in ["Fri, 01 Jan 2500 00:00:00 GMT", "3600"] {
        let later = response(429, &format!("retry-after: {until}\r\n"), "");
        let error = client(&[later, ok("")], 60).await.get("a").await.unwrap_err().to_string();
        assert!(error.contains("429") && error.contains("raise --patience-s"), "{error}");
    }
}

#[tokio::test]
async fn the_fixed_pauses_of_minio_do_not_prevent_a_retry() {
    let [starting, busy] =
        [("XMinioServerNotInitialized", 60), ("SlowDown", 120)].map(|(code, seconds)| {
            let body = format!("<Error><Code>{code}</Code></Error>");
            response(503, &format!("retry-after: {seconds}\r\n"), &body)
        });
    client(&[starting, busy, ok("")], 60).await.put("a", "hay".into()).await.unwrap();
}

#[tokio::test]
async fn the_outages_that_cloudflare_reports_are_retried() {
    for status in [520, 522, 524, 530] {
        let outage = response(status, "retry-after: 0\r\n", "<html></html>");
        client(&[outage, ok("")], 60).await.put("a", "hay".into()).await.unwrap();
    }
    let long = response(521, "retry-after: 120\r\n", "");
    client(&[long, ok("")], 60).await.put("a", "hay".into()).await.unwrap();
}

#[tokio::test]
async fn an_endpoint_that_includes_the_bucket_is_named() {
    let error = client(&[failure(404, "NoSuchKey"); 2], 0).await.get(FORMAT_FILE).await;
    assert!(error.unwrap_err().to_string().contains("must not include the bucket"));
}

#[tokio::test]
async fn a_listing_may_have_any_namespace() {
    for xmlns in ["", " xmlns=''", "\nxmlns=\"http://doc.s3.amazonaws.com/2006-03-01\""] {
        let listing = ok(&format!(
            "<?xml version='1.0'?><ListBucketResult{xmlns}><MaxKeys>100000</MaxKeys>\
             <Contents{xmlns}><Key>p/c/1</Key><Generation>7</Generation><Size>3</Size>\
             <Owner><DisplayName>ann</DisplayName></Owner></Contents></ListBucketResult>"
        ));
        let listed = client(&[listing], 0).await.list("c").await.unwrap();
        assert_eq!((listed[0].key.as_str(), listed[0].bytes), ("c/1", 3), "{xmlns}");
    }
}

#[tokio::test]
async fn only_a_b2_bucket_without_rules_or_object_lock_gets_a_lifecycle_rule() {
    let removed = |id: String| response(204, &format!("x-amz-version-id: {id}\r\n"), "");
    let (amazon, b2) = (removed(format!("{:0<32}", "4_z")), removed(format!("{:0<83}", "4_z")));
    let none = failure(404, "NoSuchLifecycleConfiguration");
    let lock = ok("<ObjectLockEnabled>Enabled</ObjectLockEnabled>");
    for (mut responses, is_added) in [
        (vec![b2, none, none], true),
        (vec![b2, none, lock], false),
        (vec![b2, none, failure(403, "AccessDenied")], false),
        (vec![b2, failure(404, "NotFound")], false),
        (vec![b2, ok("<Rule><Prefix>other/</Prefix></Rule>")], false),
        (vec![b2, failure(403, "AccessDenied")], false),
        (vec![amazon], false),
    ] {
        responses.push(ok(""));
        let (server, requests) = test_server::recording(responses).await;
        let s3 = client_of(&server, 0);
        s3.remove("a").await.unwrap();
        s3.expire_versions().await;
        // This gets the last response, unless the rule has.
        assert_eq!(s3.remove("b").await.is_err(), is_added);
        let last = String::from_utf8(requests.await.unwrap().pop().unwrap()).unwrap();
        let is_rule = last.starts_with("PUT /barn/?") && last.contains("<Prefix>p/chunks/<");
        assert_eq!(is_rule, is_added, "{last}");
    }
}

#[tokio::test]
async fn only_a_missing_key_counts_as_a_missing_object() {
    assert_eq!(client(&[failure(404, "NoSuchKey")], 0).await.get("a").await.unwrap(), None);
    for (sent, expected) in [
        (failure(404, "NoSuchBucket"), "create the bucket"),
        (response(404, "", "not found"), "404 Not Found (not found); this is not a response"),
        (failure(403, "SignatureDoesNotMatch"), "AWS_SECRET_ACCESS_KEY"),
        (response(301, "x-amz-bucket-region: eu-west-1\r\n", ""), "AWS_REGION=eu-west-1"),
        (failure(500, "InternalError"), "500 InternalError (why)"),
    ] {
        let error = client(&[sent], 0).await.get("a").await.unwrap_err();
        let message = error.to_string();
        assert!(message.starts_with("cannot read s3://barn/p/a: "), "{message}");
        assert!(message.contains(expected) && !message.contains("X-Amz"), "{message}");
        assert!(!error.is_damage(), "{message}");
    }
}

#[tokio::test]
async fn redirects_body_limits_and_login_pages_are_named() {
    let redirect = |status, to| response(status, &format!("location: {to}\r\n"), "");
    let html = "content-type: text/html; charset=utf-8\r\n";
    for (sent, expected) in [
        (
            redirect(301, "https://127.0.0.1:9/barn/p/a?X-Amz-Signature=1"),
            "redirects to https://127.0.0.1:9/barn/p/a (301); \
             set AWS_ENDPOINT_URL=https://127.0.0.1:9",
        ),
        (
            redirect(302, "/login?X-Amz-Signature=1"),
            "redirects to /login (302); check AWS_ENDPOINT",
        ),
        (response(200, html, "\n<!DOCTYPE html><title>Sign in</title>"), "sent a web page"),
        (
            response(413, html, "<html></html>"),
            "413 Payload Too Large; the object is too large at 3 B",
        ),
        (failure(400, "EntityTooLarge"), "accept larger bodies"),
    ] {
        let message =
            client(&[sent], 60).await.put("a", "hay".into()).await.unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
        assert!(!message.contains("X-Amz") && !message.contains("REGION"), "{message}");
    }
    let moved = "location: https://other.test/\r\nx-amz-bucket-region: eu-west-1\r\n";
    let error = client(&[response(307, moved, "")], 0).await.get("a").await.unwrap_err();
    assert!(error.to_string().ends_with("set AWS_REGION=eu-west-1"), "{error}");
    client(&[response(200, html, "")], 0).await.put("a", "hay".into()).await.unwrap();
}

#[tokio::test]
async fn listings_continue_after_short_and_empty_pages() {
    let pages = [page(&["c/1"], Some("a")), page(&[], Some("b")), page(&["c/2", "c/3"], None)];
    let listed = client(&pages, 0).await.list("c").await.unwrap();
    let keys: Vec<_> = listed.iter().map(|object| object.key.as_str()).collect();
    assert_eq!(keys, ["c/1", "c/2", "c/3"]);
    let stored = client(&[response(200, "etag: \"e\"\r\n", "")], 0).await;
    assert_eq!(stored.put("c/1", "hay".into()).await.unwrap(), listed[0].stamp);
    for broken in [&[pages[0], pages[0]][..], &[ok("<html></html>")]] {
        assert!(client(broken, 0).await.list("c").await.is_err());
    }
}

#[tokio::test]
async fn a_conditional_write_recognizes_its_own_earlier_attempt() {
    let exists = failure(412, "PreconditionFailed");
    for (responses, is_created) in [
        (vec![failure(500, "InternalError"), exists, ok("mine")], true),
        (vec![failure(409, "ConditionalRequestConflict"), exists, ok("theirs")], false),
        (vec![failure(501, "NotImplemented"), ok("")], true),
        (vec![failure(400, "NotImplemented"), ok("")], true),
    ] {
        let created = client(&responses, 60).await.create("a", "mine".into()).await;
        assert_eq!(created.unwrap(), is_created, "{responses:?}");
    }
}

#[tokio::test]
async fn writes_ask_for_encryption_only_if_that_is_needed_and_possible() {
    let encrypted = response(200, "x-amz-server-side-encryption: AES256\r\n", "");
    for (has_key, mut responses, asks, is_unencrypted) in [
        (false, vec![encrypted], false, false),
        (false, vec![ok(""), encrypted], true, false),
        (false, vec![ok(""), failure(501, "NotImplemented")], false, true),
        (true, vec![ok("")], false, false),
        (true, vec![failure(403, "AccessDenied"), encrypted], true, false),
    ] {
        responses.push(ok(""));
        let (server, requests) = test_server::recording(responses).await;
        let s3 = client_of(&server, 0).with_key(has_key);
        s3.put_lock("lock", Bytes::new()).await.unwrap();
        s3.put("a", "hay".into()).await.unwrap();
        let last = String::from_utf8(requests.await.unwrap().pop().unwrap()).unwrap();
        assert_eq!((last.contains("AES256"), s3.is_unencrypted()), (asks, is_unencrypted));
    }
}

#[tokio::test]
async fn only_a_reader_goes_on_if_it_cannot_write_its_lock() {
    for (status, code) in [
        (403, "AccessDenied"),
        (507, "XMinioStorageFull"),
        (400, "XMinioAdminBucketQuotaExceeded"),
        (503, "SlowDownWrite"),
    ] {
        let s3 = std::sync::Arc::new(client(&[failure(status, code); 4], 0).await);
        assert!(matches!(Lease::acquire(&s3, Access::Read).await, Ok(Lock::None)), "{code}");
        let error = Lease::acquire(&s3, Access::Write).await.err().unwrap();
        assert!(error.to_string().contains(code), "{error}");
    }
}

#[tokio::test]
async fn an_object_is_damaged_only_if_the_server_serves_another_one_meanwhile() {
    let (lost, other) = (failure(500, "InternalError"), ok("ranch-backup 1"));
    let (archived, throttled) = (failure(403, "InvalidObjectState"), failure(503, "SlowDown"));
    for (responses, is_damage, expected) in [
        (vec![lost, other, lost, other], true, "500 InternalError"),
        (vec![archived, other, archived, other], true, "the object is archived"),
        (vec![lost, lost], false, "500 InternalError"),
        (vec![lost, other, lost, lost], false, "500 InternalError"),
        (vec![throttled, other, throttled, other], false, "503 SlowDown"),
    ] {
        let error = client(&responses, 0).await.get("a").await.unwrap_err();
        let message = error.to_string();
        assert_eq!(error.is_damage(), is_damage, "{responses:?}");
        assert!(message.contains("p/a: ") && message.contains(expected), "{message}");
        assert!(!message.contains("AWS_SECRET_ACCESS_KEY"), "{message}");
    }
    let after_outage = client(&[lost, other, ok("hay")], 0).await.get("a").await;
    assert_eq!(after_outage.unwrap().unwrap(), b"hay");
}

#[tokio::test]
async fn an_upload_has_a_signed_checksum_and_is_repeated_if_that_does_not_match() {
    let s3 = client(&[failure(400, "BadDigest"), ok("")], 60).await;
    let call = s3.put_call(&Credentials::new("id", "secret"), "a", &"abc".into(), false);
    // From the test suite of RFC 1321.
    assert_eq!(call.headers, [("content-md5", "kAFQmDzST7DWlj99KOF/cg==".to_owned())]);
    assert!(call.path.contains("SignedHeaders=content-md5"), "{}", call.path);
    s3.put("a", "abc".into()).await.unwrap();
}

#[tokio::test]
async fn an_error_does_not_repeat_the_credentials() {
    let lookup = |name: &str| match name {
        "AWS_ENDPOINT_URL" => Some("http://127.0.0.1:1".to_owned()),
        "AWS_ACCESS_KEY_ID" => Some("GK0123456789".to_owned()),
        "AWS_SECRET_ACCESS_KEY" => Some("very-secret".to_owned()),
        _ => None,
    };
    let location = S3Location::parse("barn").unwrap();
    let console = Console { print_notice: |_| {}, create_bar: |_, _| ProgressBar::hidden() };
    let settings = Settings::new(&location, lookup).unwrap();
    let s3 = S3::with_settings(&location, settings, Duration::ZERO, console).unwrap();
    let body = b"No such key: GK0123456789 very-secret".to_vec();
    let denied =
        Response { status: StatusCode::FORBIDDEN, headers: <_>::default(), body, sent_bytes: 0 };
    let text = s3.describe(&denied, "read");
    assert!(text.contains("No such key: [hidden] [hidden]"), "{text}");
}

#[tokio::test]
async fn a_bucket_at_cloudflare_counts_as_encrypted_without_the_header() {
    for (host, is_encrypted) in [
        ("a.r2.cloudflarestorage.com", true),
        ("A.eu.R2.cloudflarestorage.com:443", true),
        ("a.r2.cloudflarestorage.com.example.org", false),
        ("minio.example.org", false),
    ] {
        let mut s3 = client(&[ok(""), failure(501, "NotImplemented")], 0).await;
        // Only signatures use this address. Requests still go to the server on loopback.
        let endpoint = format!("https://{host}").parse().unwrap();
        s3.bucket = Bucket::new(endpoint, rusty_s3::UrlStyle::Path, "barn", "auto").unwrap();
        s3.put_lock("locks/a", Bytes::new()).await.unwrap();
        assert_eq!(s3.is_unencrypted(), !is_encrypted, "{host}");
    }
}
