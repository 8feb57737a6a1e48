//! The scripts behind `make up` and `make install` stop with a remedy on machines that Ranch does
//! not support, and `make check` selects the right stages.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{BINARY, assert_contains, refusal, stdout};

/// A command that runs a script of this repository.
fn script(name: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(name))
}

/// Creates a program that consists of shell commands.
fn program(dir: &Path, name: &str, commands: &str) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, format!("#!/bin/sh\n{commands}\n")).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    path
}

#[test]
fn a_build_does_not_begin_where_it_cannot_succeed() {
    for (replaced, commands, expected) in [
        ("uname", "echo Darwin", "need Linux, and this is Darwin"),
        ("grep", "exit 1", "use a newer machine"),
        ("df", "echo heading; echo disk 9999 1 2048 1% /", "has 2 MB of free space"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        program(dir.path(), replaced, commands);
        // If the script goes on, it must not build anything.
        program(dir.path(), "cargo", "echo the build began; exit 1");
        let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap());
        let output = script("build")
            .env("PATH", path)
            .env("CARGO_TARGET_DIR", dir.path().join("target"))
            .env("ROCKSDB_LIB_DIR", dir.path())
            .output()
            .unwrap();
        let message = refusal(&output);
        assert!(message.contains(expected), "{replaced}: {message}");
        assert!(output.stdout.is_empty(), "{replaced}: {message}");
    }
}

#[test]
fn a_binary_that_cannot_run_here_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    let message = "libc.so.6: version `GLIBC_2.99'\\'' not found";
    let newer = program(dir.path(), "newer", &format!("echo '{message}' >&2; exit 1"));
    let other_processor = program(dir.path(), "other_processor", "");
    fs::write(&other_processor, b"\x7fELF\x02\x01\x01 of another processor").unwrap();
    for (binary, expected) in [
        (&newer, "needs a newer glibc"),
        (&other_processor, "for another system or processor"),
        (&dir.path().join("absent"), "no such file"),
    ] {
        for name in ["up", "install"] {
            // The script must install nothing. If it does, the files land in this directory.
            let output = script(name)
                .env("RANCH_BINARY", binary)
                .env("PREFIX", dir.path().join("installed"))
                .env_remove("DESTDIR")
                .output()
                .unwrap();
            let message = refusal(&output);
            assert!(message.contains(expected), "{name}: {message}");
        }
    }
    assert!(!dir.path().join("installed").exists());
    stdout(&script("check-binary").arg(BINARY).output().unwrap());
}

#[test]
fn units_name_the_installed_binary_whatever_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let mut install = script("install");
    install.env("RANCH_BINARY", program(dir.path(), "ranch", "")).env("DESTDIR", dir.path());
    stdout(&install.env("PREFIX", "/opt/r&d|1").output().unwrap());
    let unit = dir.path().join("opt/r&d|1/lib/systemd/system/ranch-node.service");
    assert_contains(&fs::read_to_string(unit).unwrap(), &["ExecStart=/opt/r&d|1/bin/ranch "]);
}

#[test]
fn a_change_selects_the_stages_that_it_can_affect() {
    for (file, selected, left_out) in [
        ("crates/data/store/src/lib.rs", "rdeps(ranch-store)", "test-workflows"),
        ("crates/data/store/src/lib.rs", "test-clients", "test-site"),
        ("router/tests/http/main.rs", "package(ranch-router)", "test-clients"),
        ("docs/explanation/non-goals.md", "test-site", "test-explorer"),
        // Tests in other folders read these three.
        ("clients/typescript/tests/hashes.json", "test-explorer", "test-portable"),
        ("docs/how-to/reverse-proxy.md", "test-clients", "test-explorer"),
        ("clients/vectors.json", "package(ranch-proto)", "test-portable"),
        ("Cargo.lock", "test-all", "RUST_TESTS"),
        ("a-new-kind-of-file", "test-all", "RUST_TESTS"),
    ] {
        let stages = stdout(&script("check").args(["--list", file]).output().unwrap());
        assert!(stages.contains(selected) && !stages.contains(left_out), "{file}: {stages}");
    }
}
