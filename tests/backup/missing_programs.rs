//! `make test-all` on a machine that has neither the S3 servers nor micromamba.

use std::path::Path;
use std::process::Command;

use crate::support::text;

const TEST: &str = "backup::s3::backups_over_https_need_a_trusted_certificate";

#[test]
fn tests_of_missing_programs_are_skipped_except_in_ci() {
    let home = tempfile::tempdir().unwrap();
    let list = home.path().join("skipped");
    std::fs::write(&list, "").unwrap();
    let mut install = Command::new("/bin/bash");
    install.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/deps")).arg("s3");
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", TEST, "--nocapture"]);
    for mut command in [install, test] {
        command.env_clear().env("HOME", home.path()).env("PATH", home.path());
        command.env("RANCH_SKIPPED_TESTS", &list);
        for (is_ci, may_skip) in [("0", true), ("1", false)] {
            let output = command.env("RANCH_SKIP_NO_TESTS", is_ci).output().unwrap();
            assert_eq!(output.status.success(), may_skip, "{output:?}");
            assert!(text(&output.stderr).contains("micromamba"), "{output:?}");
        }
    }
    let skipped = std::fs::read_to_string(list).unwrap();
    assert!(skipped.lines().count() == 1 && skipped.contains(TEST), "{skipped}");
}
