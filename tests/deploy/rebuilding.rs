//! One `ranch.toml` with its secrets' files is enough to rebuild a cluster, and the README's
//! upgrade works on it.

use super::upgrade::some_run;
use super::{Machines, assert_fails, json, output_of, with_bare_servers};
use crate::support::assert_contains;

/// The file, its secrets, and a webhook that accepts every message.
const PREPARE: &str = r#"install -D ~/ranch-binary /usr/local/bin/ranch
mkdir ~/north; cd ~/north
ranch backup --new-key backup.key
echo http://10.77.0.15:8080/hush > webhook.url
cat > ranch.toml <<'END'
[[backup]]
to = "/srv/backups"
every = "1h"
keep = 5
encryption_key_file = "backup.key"

[notify]
webhook_file = "webhook.url"

[[node]]
id = 1
name = "ranch1"
addr = "10.77.0.11:7100"
data_dir = "/srv/ranch/ranch1"
END
python3 -c 'from http.server import *
from socketserver import TCPServer
class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204); self.end_headers()
TCPServer(("10.77.0.15", 8080), Hook).serve_forever()' > /tmp/hook.log 2>&1 &
until ss -Hltn | grep -q :8080; do sleep 0.1; done"#;

/// The `install` of uutils cannot copy a pipe over a file.
const UBUNTUS_INSTALL: &str = r#"cat > /stand-ins/install <<'END'
#!/bin/sh
for last; do :; done
case " $* " in *" /dev/stdin "*) [ ! -p /dev/stdin ] || [ ! -e "$last" ] || exit 1 ;; esac
exec /usr/bin/install "$@"
END
chmod +x /stand-ins/install"#;

/// A package for `/usr`, as in a release, whose binary differs only in its bytes.
const UPGRADE: &str = r"cp ~/ranch-binary /tmp/new; echo new >> /tmp/new
install -D /tmp/new /tmp/package/usr/bin/ranch; mkdir /tmp/package/DEBIAN
printf '%s\n' 'Package: ranch' 'Version: 2' 'Architecture: all' 'Maintainer: Ranch' \
  'Description: Ranch' > /tmp/package/DEBIAN/control
dpkg-deb -Znone --build /tmp/package /tmp/ranch.deb
ssh -fN -L 1337:127.0.0.1:1337 root@ranch1 >/dev/null 2>&1
ssh root@ranch1 ranch admin-key add | ranch login 127.0.0.1:1337
ranch upgrade --binary /tmp/ranch.deb --ssh 'ssh root@{}'";

const DEPLOY: &str = "ranch deploy ~/north/ranch.toml 2>&1";

fn repositories(machines: &Machines) -> serde_json::Value {
    json(machines, "ranch1", "ranch status --json || true")["backup"]["repositories"].take()
}

#[test]
fn the_file_brings_back_schedules_and_the_webhook_and_a_package_upgrades_it() {
    with_bare_servers(&[], |machines| {
        let deploy = |edit: &str| {
            let script = format!("sed -i '{edit}' ~/north/ranch.toml; {DEPLOY}");
            let printed = output_of(machines, "desk", &script);
            assert!(!printed.contains("hush"), "{printed}");
            printed
        };
        output_of(machines, "desk", PREPARE);
        output_of(machines, "ranch1", UBUNTUS_INSTALL);
        assert_contains(&deploy(""), &["schedule backups to /srv/backups", "set the webhook"]);
        assert_contains(&deploy(""), &["nothing to change"]);
        let installed = output_of(machines, "ranch1", "cat /etc/ranch/ranch.toml");
        assert!(!installed.contains("backup") && !installed.contains("notify"), "{installed}");
        let printed = deploy("s/1h/2h/");
        assert!(printed.contains("every 3600 s -> 7200 s") && !printed.contains("restart"));
        assert_eq!(repositories(machines)[0]["every_s"], 7200);

        // The machine loses everything but its backups.
        let lose = "ranch tenant add will; ranch backup --due
          systemctl stop ranch-router ranch-node; rm -r /srv/ranch; ranch node forget-cluster";
        output_of(machines, "ranch1", lose);
        deploy("");
        output_of(machines, "desk", "ssh root@ranch1 'cat > key' < ~/north/backup.key");
        let restore = "ranch backup --due; ranch restore /srv/backups --encryption-key-file ~/key
          ranch tenant show will; ranch notify; ranch status || true";
        let restored = output_of(machines, "ranch1", restore);
        assert_contains(&restored, &["notifications are on", "/srv/backups"]);
        assert!(!restored.contains("left out"), "{restored}");

        output_of(machines, "desk", "echo http://10.77.0.15:8081/hush > ~/north/webhook.url");
        assert_fails(machines, "desk", DEPLOY, "cannot set the webhook: ranch1: ");
        assert_contains(&deploy("1,/^webhook_file/d"), &["nothing to change"]);
        assert_eq!(repositories(machines)[0]["every_s"], 7200);
        assert_contains(&deploy("1i backup = []"), &["end the backup schedule of /srv/backups"]);
        assert!(repositories(machines).is_null());

        output_of(machines, "desk", UPGRADE);
        some_run(machines, "ranch1", "node router", "/tmp/new");
    });
}
