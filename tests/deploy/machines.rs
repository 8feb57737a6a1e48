//! Machines in namespaces: each has a network with its own address, a host name, and a root
//! directory with its own `/etc`, `/var` and `/usr/local`, on a separate disk if the kernel has
//! loop devices. They share the programs of this machine.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use ranch_chaos::tool;
use ranch_chaos::world::disk::Disk;
use ranch_chaos::world::network::{Network, node_ip, node_name};
use rustix::process::{Pid, Signal, kill_process};

/// Names in the order of addresses.
pub const NAMES: [&str; 5] = ["ranch1", "ranch2", "ranch3", "ranch4", "desk"];
const DESK: usize = NAMES.len() - 1;
/// Size of each disk. Its file is sparse.
const DISK_MIB: u64 = 8 << 10;
/// Time limit for one block of the document, in seconds.
const BLOCK_LIMIT: &str = "600";
/// Directories that come from this machine.
const SHARED: [&str; 8] = ["usr", "proc", "dev", "sys", "bin", "sbin", "lib", "lib64"];
/// Files of `/etc` that programs need to find libraries, users and hosts.
const ETC: [&str; 9] = [
    "passwd",
    "group",
    "shadow",
    "gshadow",
    "nsswitch.conf",
    "ld.so.cache",
    "ld.so.conf",
    "ld.so.conf.d",
    "alternatives",
];

/// All machines. They exist until this process exits.
pub struct Machines {
    /// The servers after [`NAMES`] have the next addresses, and no separate disks.
    names: Vec<&'static str>,
    roots: Vec<PathBuf>,
    disks: Vec<Disk>,
    /// The script that runs commands on them.
    ssh: PathBuf,
}

impl Machines {
    /// Creates the machines in `dir`. This process must have its own namespaces.
    pub fn build(dir: &Path, more: &[&'static str]) -> Self {
        let all = [&NAMES[..], more].concat();
        Network::build(all.len() as u32).unwrap();
        for names in ["/run/uts", "/run/machines"] {
            fs::create_dir(names).unwrap();
        }
        let ssh = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/deploy/stand-ins/ssh");
        let mut machines = Self { names: all.clone(), roots: Vec::new(), disks: Vec::new(), ssh };
        for (id, name) in (1..).zip(all) {
            machines.add(dir, id, name);
        }
        machines.set_up_desk();
        machines
    }

    fn add(&mut self, dir: &Path, id: u32, name: &str) {
        let root = if NAMES.contains(&name) && Path::new("/dev/loop-control").exists() {
            let disk = Disk::make(dir, id, DISK_MIB).unwrap();
            let root = disk.mount.join("root");
            self.disks.push(disk);
            root
        } else {
            dir.join(name)
        };
        create_root(&root);
        symlink(node_name(id), format!("/run/netns/{name}")).unwrap();
        let uts = format!("/run/uts/{name}");
        fs::write(&uts, "").unwrap();
        let naming = format!("echo {name} > /proc/sys/kernel/hostname");
        run("unshare", &[&format!("--uts={uts}"), "sh", "-c", &naming]);
        mount_root(&root, name);
        self.roots.push(root);
    }

    /// Gives the administrator's machine the repository, the binary and SSH access to the others.
    fn set_up_desk(&self) {
        let root = &self.roots[DESK];
        let checkout = root.join("root/ranch");
        fs::create_dir_all(&checkout).unwrap();
        run("mount", &["--bind", env!("CARGO_MANIFEST_DIR"), &text(&checkout)]);
        run("mount", &["-o", "remount,bind,ro", &text(&checkout)]);
        let binary = root.join("root/ranch-binary");
        // Without debug information, which is most of the binary.
        let stripped = tool::run("strip", &["-o", &text(&binary), env!("CARGO_BIN_EXE_ranch")]);
        if stripped.is_err() {
            fs::copy(env!("CARGO_BIN_EXE_ranch"), &binary).unwrap();
        }
        let chaos = Path::new(env!("CARGO_BIN_EXE_ranch")).with_file_name("ranch-chaos");
        fs::copy(chaos, root.join("root/ranch-chaos-binary")).expect("scripts/nextest builds it");
        run("mount", &["--rbind", "/run", &text(&root.join("run"))]);
        let mounted = Path::new("/run/machines/desk");
        run("mount", &["--rbind", &text(root), &text(mounted)]);
    }

    /// Copies a file to the administrator's home directory.
    pub fn copy_to_desk(&self, file: &Path, name: &str) {
        fs::copy(file, self.roots[DESK].join("root").join(name)).unwrap();
    }

    /// Runs commands on a machine, as root.
    pub fn run(&self, machine: &str, script: &str) -> Output {
        Command::new("timeout")
            .arg(BLOCK_LIMIT)
            .arg(&self.ssh)
            .args([&format!("root@{machine}"), script])
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    /// Unplugs a server. Its peers get no notice, and a separate disk loses what was not synced.
    /// [`Self::run`] can still read and change its files.
    pub fn power_off(&self, machine: &str) {
        let index = NAMES.iter().position(|name| *name == machine).unwrap();
        let disk = self.disks.get(index);
        signal_all(machine, Signal::STOP);
        run("ip", &["-netns", machine, "link", "set", "eth0", "down"]);
        if let Some(disk) = disk {
            run("xfs_io", &["-x", "-c", "shutdown", &text(&disk.mount)]);
        }
        while signal_all(machine, Signal::KILL) {}
        if let Some(disk) = disk {
            unmount_everywhere(disk);
            disk.mount().unwrap();
            mount_root(&self.roots[index], machine);
        }
        assert!(self.run(machine, "rm -rf /run/units").status.success());
    }

    /// Logs of the processes of all machines.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for (name, root) in self.names.iter().zip(&self.roots) {
            for unit in ["ranch-node", "ranch-router"] {
                let log = root.join(format!("var/log/{unit}.log"));
                let Ok(log) = fs::read_to_string(log) else { continue };
                let lines: Vec<_> =
                    log.lines().filter(|it| !it.contains(" request: ")).rev().take(12).collect();
                let lines: Vec<_> = lines.into_iter().rev().collect();
                // Writing to a string cannot fail.
                let _ = writeln!(text, "--- {unit} on {name}\n{}", lines.join("\n"));
            }
        }
        text
    }
}

/// Creates a root directory.
fn create_root(root: &Path) {
    for dir in ["etc", "root", "run", "tmp", "usr-local", "var/lib", "var/log"] {
        fs::create_dir_all(root.join(dir)).unwrap();
    }
    fs::set_permissions(root, fs::Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(root.join("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
    for dir in SHARED {
        let host = Path::new("/").join(dir);
        match fs::read_link(&host) {
            Ok(target) => symlink(target, root.join(dir)).unwrap(),
            Err(_) if host.is_dir() => fs::create_dir(root.join(dir)).unwrap(),
            Err(_) => {}
        }
    }
    let etc = ETC.map(|name| format!("/etc/{name}")).into_iter();
    let etc: Vec<_> = etc.filter(|path| Path::new(path).exists()).collect();
    let to = text(&root.join("etc"));
    let words = std::iter::once("-a").chain(etc.iter().map(String::as_str)).chain([&*to]);
    run("cp", &words.collect::<Vec<_>>());
    let hosts = (1..).zip(NAMES).map(|(id, name)| format!("{} {name}\n", node_ip(id)));
    let hosts: String = std::iter::once("127.0.0.1 localhost\n".to_owned()).chain(hosts).collect();
    let hosts = format!("{hosts}{} ranch.example.org\n", node_ip(1));
    fs::write(root.join("etc/hosts"), hosts).unwrap();
    let stand_ins = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/deploy/stand-ins");
    run("cp", &["-a", &text(&stand_ins), &text(&root.join("stand-ins"))]);
}

/// Mounts the shared directories in a root directory, and that where the ssh stand-in expects it.
fn mount_root(root: &Path, name: &str) {
    for dir in SHARED {
        let inside = root.join(dir);
        if inside.symlink_metadata().is_ok_and(|it| it.is_dir()) {
            run("mount", &["--rbind", &format!("/{dir}"), &text(&inside)]);
        }
    }
    run("mount", &["--bind", &text(&root.join("usr-local")), &text(&root.join("usr/local"))]);
    let at = format!("/run/machines/{name}");
    fs::create_dir_all(&at).unwrap();
    run("mount", &["--rbind", &text(root), &at]);
}

/// Sends a signal to all of a machine's processes. Returns whether there were any.
fn signal_all(machine: &str, signal: Signal) -> bool {
    let pids = tool::run("ip", &["netns", "pids", machine]).unwrap();
    for pid in pids.lines().filter_map(|pid| Pid::from_raw(pid.parse().unwrap())) {
        // The process may have ended.
        let _ = kill_process(pid, signal);
    }
    !pids.is_empty()
}

/// Unmounts a disk and all its bind mounts, and waits until the kernel has released it.
fn unmount_everywhere(disk: &Disk) {
    let script = r#"device=$(findmnt -no SOURCE --mountpoint "$0")
      findmnt -rno TARGET --source "$device" | grep -v usr/local$ | xargs umount --lazy -c
      while losetup --associated "$1" | grep -q .; do sleep 0.05; done"#;
    run("timeout", &[BLOCK_LIMIT, "sh", "-ec", script, &text(&disk.mount), &text(&disk.image)]);
}

fn run(program: &str, args: &[&str]) {
    tool::run(program, args).unwrap();
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}
