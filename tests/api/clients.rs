//! Common HTTP clients: Python's `http.client`, curl, Node's agent with keep-alive, and nginx as a
//! reverse proxy with its defaults.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use ranch_chaos::Ranch;
use ranch_chaos::layout::free_ports;
use tokio::net::TcpStream;

use crate::api::proxies::start_nginx;
use crate::support::programs::find_or_skip;
use crate::support::{KillOnDrop, small_ranch, wait_until};

const PYTHON: &str = r#"
import http.client, os, sys, unicodedata
from urllib.parse import quote
host, key = sys.argv[1], sys.argv[2]
c = http.client.HTTPConnection(host)
c.connect()
socket = c.sock
def ask(method, target, body=None, **headers):
    c.request(method, "/api/v2/" + target, body, {"Authorization": "Bearer " + key, **headers})
    answer = c.getresponse()
    return answer.status, answer.read().decode()
assert ask("POST", "update?p=py", "hello") == (200, "Updated 5 bytes")
for n in range(50):
    assert ask("GET", "select?p=py") == (200, "hello")
assert ask("POST", "insert?p=py", iter([b" in", b" chunks"]))[1] == "Inserted 10 bytes"
assert ask("GET", "get?p=py") == (200, "hello in chunks")
assert ask("GET", "select?p=py&c=2.2.2")[0] == 400
assert ask("GET", "select?p=py") == (200, "hello in chunks")
assert c.sock is socket, "one connection all along"
names = ["notes/todo", "notes/to do", "notes/to+do", "notes/to%20do", "a&b=c?d#e", "100%/a;b"]
names += ["tödo/日本語", "issue/7", "issue/07"]
for n, name in enumerate(names):
    path = quote(name, safe="/" if n % 2 else "")
    assert ask("PUT", "write/" + path + "?p=paths", name.encode())[0] == 200, name
for name in names:
    for path in (quote(name), quote(name, safe=""), quote(unicodedata.normalize("NFD", name))):
        assert ask("GET", "read/" + path + "?p=paths") == (200, name), path
assert sorted(ask("GET", "list/?p=paths")[1].splitlines()) == sorted(names)
assert ask("GET", "read/notes//todo?p=paths")[0] == 400
status, text = ask("POST", "update?p=py", b"x" * (65 << 20))
assert status == 413, (status, text)
assert ask("GET", "select?p=py") == (200, "hello in chunks")
print("ok")
"#;

const NODE: &str = r#"
const http = require("http");
const [url, key] = process.argv.slice(1);
const agent = new http.Agent({ keepAlive: true, maxSockets: 2 });
const sockets = new Set();
const ask = (method, target, body) => new Promise((done, failed) => {
  const headers = { authorization: key };
  const request = http.request(url + "/api/v2/" + target, { method, agent, headers }, answer => {
    let text = "";
    answer.on("data", piece => text += piece).on("end", () => done(answer.statusCode + " " + text));
  });
  request.on("socket", socket => sockets.add(socket)).on("error", failed);
  // Without a length, so that Node sends chunks.
  if (body) request.write(body);
  request.end();
});
const expect = (said, expected) => { if (said !== expected) throw new Error(said); };
(async () => {
  expect(await ask("POST", "update?p=node", "hello"), "200 Updated 5 bytes");
  const reads = Array.from({ length: 100 }, () => ask("GET", "select?p=node"));
  for (const said of await Promise.all(reads)) expect(said, "200 hello");
  expect(await ask("DELETE", "delete?p=node"), "200 Removed 5 bytes");
  if (sockets.size > 2) throw new Error(sockets.size + " connections");
  agent.destroy();
  const headers = { authorization: `Bearer ${key}` };
  const put = { method: "PUT", body: "é\r\n", headers };
  const written = await fetch(`${url}/api/v2/write/notes/ä b?p=fetch`, put);
  expect(await written.text(), "Updated 4 bytes");
  const read = await fetch(`${url}/api/v2/read/notes/ä%20b?p=fetch`, { headers });
  expect(await read.text(), "é\r\n");
  console.log("ok");
})().catch(error => { console.error(error); process.exit(1); });
"#;

#[track_caller]
fn is_ok(output: &Output) {
    let message = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!((message.trim(), output.status.success()), ("ok", true), "{error}");
}

#[tokio::test]
async fn common_clients_work() {
    let (ranch, key) = small_ranch("will").await;
    let addr = ranch.addr().to_string();
    if find_or_skip("python3").is_some() {
        is_ok(&Command::new("python3").args(["-c", PYTHON, &addr, &key]).output().unwrap());
    }
    if find_or_skip("node").is_some() {
        is_ok(&Command::new("node").args(["-e", NODE, &ranch.url(), &key]).output().unwrap());
    }
    if find_or_skip("curl").is_some() {
        curl(&ranch, &key);
    }
    if let Some(nginx) = find_or_skip("nginx") {
        behind_nginx(&nginx, &ranch, &key).await;
    }
}

/// For large bodies, curl sends `Expect: 100-continue`, and reads an error while it is still
/// sending.
fn curl(ranch: &Ranch, key: &str) {
    let file = ranch.dir().join("large");
    fs::write(&file, vec![b'x'; 900_000]).unwrap();
    let huge = ranch.dir().join("huge");
    fs::File::create(&huge).unwrap().set_len(65 << 20).unwrap();
    let url = format!("{}/api/v2/update?p=curl", ranch.url());
    let auth = format!("X-SQ-API-Key: {key}");
    for (args, body, expected) in [
        (&["-H", "Expect: 100-continue"][..], &file, "Updated 900000 bytes 200"),
        (&["-H", "Transfer-Encoding: chunked"], &file, "Updated 900000 bytes 200"),
        (&["--http1.0"], &file, "Updated 900000 bytes 200"),
        (&["-H", "Expect: 100-continue"], &huge, " 413"),
        (&["-H", "Expect:"], &huge, " 413"),
    ] {
        let output = Command::new("curl")
            .args(["-s", "-w", " %{http_code}", "-H", &auth, "--data-binary"])
            .arg(format!("@{}", body.display()))
            .args(args)
            .arg(&url)
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&output.stdout);
        assert!(message.ends_with(expected), "{args:?}: {message} {output:?}");
    }
}

/// By default, nginx sends HTTP/1.0 to its upstream and closes each connection.
async fn behind_nginx(program: &Path, ranch: &Ranch, key: &str) {
    let (addr, dir) = (free_ports(1).unwrap()[0].to_string(), tempfile::tempdir().unwrap());
    let site = format!("server {{ listen {addr}; location / {{ proxy_pass {}; }} }}", ranch.url());
    let _nginx = KillOnDrop(start_nginx(program, dir.path(), &site));
    wait_until("nginx to listen", async || TcpStream::connect(&addr).await.is_ok()).await;
    // nginx itself refuses bodies larger than 1 MiB.
    let script = PYTHON.replace("65 << 20", "2 << 20");
    is_ok(&Command::new("python3").args(["-c", &script, &addr, key]).output().unwrap());
}
