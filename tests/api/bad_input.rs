//! Invalid requests get an error of one line that names the fault, and store nothing.

use http::Method;
use ranch_chaos::ranch::ADMIN_KEY;

use crate::support::small_ranch;

/// Method, path and query below `/api/v2/`, body, expected status, and a part of the expected
/// error.
type Case = (Method, &'static str, &'static [u8], u16, &'static str);

const DELETE: Method = Method::DELETE;
const GET: Method = Method::GET;
const POST: Method = Method::POST;
const PUT: Method = Method::PUT;

const OF_TENANTS: &[Case] = &[
    (GET, "select?p=bad&c=5", b"", 400, "5"),
    (GET, "select?p=bad&c=2.2.2", b"", 400, "2.2.2"),
    (POST, "insert?p=bad&c=1.1.1/1.1.1/1.1.0", b"x", 400, "1.1.1/1.1.1/1.1.0"),
    (POST, "insert?p=bad&c=1.1.1/1.1.1/1.1.-1", b"x", 400, "1.1.1/1.1.1/1.1.-1"),
    (POST, "insert?p=bad&c=1.1.1/1.1.1/1.1.4294967296", b"x", 400, "4294967296"),
    (POST, "insert?p=bad&c=1.1.1/1.1.1/1.1.1/1.1.1", b"x", 400, "1.1.1/1.1.1/1.1.1/1.1.1"),
    (POST, "insert?p=bad&c=../..", b"x", 400, "../.."),
    (PUT, "write/1.1.1/1.1.1?p=bad", b"x", 400, "1.1.1/1.1.1"),
    (PUT, "write/1.1.1/1.1.1/1.1.1%00?p=bad", b"x", 400, ""),
    (GET, "read/%ff?p=bad", b"", 400, ""),
    (POST, "insert?p=bad", b"a\x17b", 400, "0x17"),
    (POST, "insert?p=bad", b"a\x01b", 400, "0x01"),
    (POST, "insert?p=bad", b"a\xff", 400, "UTF-8"),
    (POST, "insert?p=../bad", b"x", 403, "Forbidden: Invalid phext path"),
    (POST, "insert?p=a/b", b"x", 403, "Forbidden: Invalid phext path"),
    (POST, "insert?p=a%5Cb", b"x", 403, "Forbidden: Invalid phext path"),
    (POST, "insert?p=a%07b", b"x", 400, ""),
    (GET, "list/1.1.1/1.1.1/1.1.1/1?p=bad", b"", 400, ""),
    (GET, "list/*?p=bad&limit=many", b"", 400, "limit"),
    (GET, "select?p=bad&consistency=often", b"", 400, "consistency"),
    (GET, "update?phext=bad&c=1.1.1/1.1.1/1.1.1&s=x", b"", 400, "phext"),
    (PUT, "write/1.1.1/1.1.1/1.1.1?phext=bad", b"x", 400, "phext"),
];

const OF_ADMINISTRATORS: &[Case] = &[
    (POST, "admin/tenants/add", b"", 400, ""),
    (POST, "admin/tenants/add", b"{", 400, ""),
    (POST, "admin/tenants/add", b"[]", 400, ""),
    (POST, "admin/tenants/add", b"{}", 400, "tenant_id"),
    (POST, "admin/tenants/add", br#"{"tenant_id":"Bad Id"}"#, 400, "tenant_id"),
    (POST, "admin/tenants/add", br#"{"tenant_id":"bad","quota_mb":-1}"#, 400, "quota_mb"),
    (POST, "admin/tenants/add", br#"{"tenant_id":"bad","key":"short"}"#, 400, "key"),
    (POST, "admin/tenants/add", br#"{"tenant_id":"bad","quota":1}"#, 400, "quota"),
    (DELETE, "admin/tenants/will?purg=true", b"", 400, "purg"),
    (GET, "admin/nonsense", b"", 404, ""),
];

#[tokio::test]
async fn bad_requests_are_explained_and_change_nothing() {
    let (ranch, key) = small_ranch("will").await;
    for (key, cases) in [(key.as_str(), OF_TENANTS), (ADMIN_KEY, OF_ADMINISTRATORS)] {
        let mut client = ranch.client(Some(key));
        for (method, target, body, status, named) in cases {
            let path = format!("/api/v2/{target}");
            let answer = client.send(method.clone(), &path, &[], *body).await.unwrap();
            let text = answer.text();
            assert_eq!(answer.status, *status, "{method} {target}: {text}");
            assert!(text.contains(named), "{method} {target}: {text}");
            assert_eq!(text.lines().count(), 1, "{method} {target}: {text}");
        }
    }
    let mut client = ranch.client(Some(&key));
    let stored = client.get("/api/v2/list/*?p=bad").await.unwrap();
    assert_eq!(stored.text(), "");
    let health = client.get("/health").await.unwrap().json();
    assert_eq!(health["scrolls"], 0, "{health}");
}
