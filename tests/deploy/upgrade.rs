//! `ranch upgrade --ssh`.

use std::path::Path;

use super::{
    Machines, OWN_CA, START_SSHD, WAIT_UNTIL_HEALTHY, assert_fails, follow, json, output_of,
    with_a_client, with_machines,
};
use crate::support::assert_contains;

pub const UPGRADE: &str = "ranch upgrade --ssh 'ssh root@{}' --binary";

/// A binary that differs only in its bytes, and one that reports its versions but cannot serve.
pub const MAKE_BINARIES: &str = r#"
cp ~/ranch-binary /tmp/new; echo new >> /tmp/new
printf '#!/bin/sh\n[ $1 = versions ] && cat <<END\n%s\nEND\n' "$(ranch versions)" > /tmp/broken
chmod +x /tmp/broken
cp -a /tmp/package /tmp/broken-package; cp /tmp/broken /tmp/broken-package/usr/local/bin/ranch
sed -i 's/^Version: 1/Version: 2/' /tmp/broken-package/DEBIAN/control
dpkg-deb -Znone --build /tmp/broken-package /tmp/broken.deb"#;

/// Kills the command and its ssh once the broken package is installed.
const ABANDON: &str = r"
setsid ranch upgrade --ssh 'ssh root@{}' --binary /tmp/broken.deb --skip ranch2,ranch3 > /tmp/log &
until grep -qs 'restarting its' /tmp/log; do kill -0 $!; sleep 0.1; done
kill -KILL -- -$!
ssh root@ranch1 'while [ -e /var/cache/ranch-upgrade/job ]; do sleep 0.2; done; dpkg-query -W ranch'
";

/// Holds dpkg's lock on ranch2 until the upgrade waits for it. The connection that starts the job
/// on ranch1 is lost before its result arrives.
const OBSTRUCT: &str = r#"
cat > /tmp/lossy-ssh <<'END'
ssh "$@" || exit
[ -e /tmp/lost ] || ! grep -q restarting /tmp/obstructed || { touch /tmp/lost; exit 255; }
END
python3 -c 'import fcntl, time
lock = open("/run/machines/ranch2/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
while "package manager" not in open("/tmp/obstructed").read(): time.sleep(0.2)
' >> /tmp/obstructed 2>&1 &
ranch upgrade --ssh 'sh /tmp/lossy-ssh root@{}' --binary /tmp/ranch.deb 2>&1 | tee /tmp/obstructed
"#;

pub fn goes_forward_and_back(machines: &Machines) {
    output_of(machines, "desk", MAKE_BINARIES);
    let plan = output_of(machines, "desk", &format!("{UPGRADE} /tmp/new --dry-run"));
    assert!(plan.contains("3. ranch3, from"), "{plan}");
    let edit = |script| format!("ssh root@ranch3 \"sed -i '{script}' /etc/ranch/ranch.toml\"");
    output_of(machines, "desk", &edit("/^.cluster.$/a read_mode = 1"));
    assert_fails(machines, "desk", &format!("{UPGRADE} /tmp/new"), "remove this line");
    output_of(machines, "desk", &edit("/^read_mode/d"));
    all_run(machines, "~/ranch-binary");

    output_of(
        machines,
        "desk",
        &format!("{UPGRADE} /tmp/new --skip ranch2,ranch3 --routers ranch3"),
    );
    some_run(machines, "ranch1 ranch3", "router", "/tmp/new");
    some_run(machines, "ranch1", "node", "/tmp/new");
    some_run(machines, "ranch2 ranch3", "node", "~/ranch-binary");
    some_run(machines, "ranch2", "router", "~/ranch-binary");

    output_of(machines, "desk", &format!("{UPGRADE} /tmp/new --hold"));
    all_run(machines, "/tmp/new");

    let broken = format!("{UPGRADE} /tmp/broken --wait-s 20");
    assert_fails(machines, "desk", &broken, "runs its previous binary again. 0 of 3");
    all_run(machines, "/tmp/new");

    // R24: neither rollback nor upgrade depends on the command's connection.
    assert_eq!(output_of(machines, "desk", ABANDON), "ranch\t1\n", "the broken package stays");
    all_run(machines, "/tmp/new");
    let status = json(machines, "desk", "ranch status --json || true");
    assert_eq!(status["nodes"][0]["duty"], "serving", "the node stays drained");
    let printed = output_of(machines, "desk", OBSTRUCT);
    assert_contains(&printed, &["retrying for", "ranch2: waiting for the package manager"]);
    all_run(machines, "~/ranch-binary");
}

fn all_run(machines: &Machines, binary: &str) {
    some_run(machines, "ranch1 ranch2 ranch3", "node router", binary);
}

/// The given services run this binary. The machines share their process list.
pub fn some_run(machines: &Machines, names: &str, services: &str, binary: &str) {
    let compare = format!(
        "for machine in {names}; do for service in {services}; do
          cmp {binary} /proc/$(cat /run/machines/$machine/run/units/ranch-$service.pid)/exe
        done; done"
    );
    output_of(machines, "desk", &compare);
}

/// The routers of [`OWN_CA`] listen only on loopback.
const CONNECT: &str = "
install -D ~/new /usr/local/bin/ranch
for n in 1 2 3; do ssh -fN -L 134$n:127.0.0.1:1337 root@ranch$n >/dev/null 2>&1; done
routers=127.0.0.1:1341,127.0.0.1:1342,127.0.0.1:1343
ranch login $routers < ~/admin.key
ranch tenant add counter | ranch login $routers";

#[test]
#[ignore = "needs the previous release's binary in RANCH_PREVIOUS_BINARY"]
fn the_previous_release_is_upgraded_and_rolled_back() {
    with_machines(|machines| {
        let previous = std::env::var("RANCH_PREVIOUS_BINARY").unwrap();
        output_of(machines, "desk", "mv ~/ranch-binary ~/new");
        machines.copy_to_desk(Path::new(&previous), "ranch-binary");
        output_of(machines, "desk", START_SSHD);
        follow(machines, OWN_CA, 13);
        output_of(machines, "desk", CONNECT);
        let version =
            || json(machines, "desk", "ranch status --json || true")["cluster_version"].take();
        let before = version();
        with_a_client(machines, "desk", || {
            for binary in ["~/new", "~/ranch-binary", "~/new"] {
                // Without the hold, the version would rise after five seconds.
                output_of(machines, "desk", &format!("{UPGRADE} {binary}; sleep 12"));
                all_run(machines, binary);
                assert_eq!(version(), before);
            }
            output_of(machines, "desk", "ranch upgrade --finish");
            assert_ne!(version(), before);
            follow(machines, "docs/how-to/tls.md", 2);
            output_of(machines, "desk", WAIT_UNTIL_HEALTHY);
        });
    });
}
