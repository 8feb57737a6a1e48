"""Tests scripts/release/version, and that examples name no release."""

# ruff: noqa: D102, PT009

import json
import re
import subprocess
import unittest

import tomllib
from checkout import CHANGELOG, MANIFESTS, ROOT, Checkout


class Version(Checkout):
    """Reads the results with each format's own parser where Python has one."""

    version = "9.1.0-dev"

    def texts(self) -> dict[str, str]:
        return {name: (self.root / name).read_text() for name in [*MANIFESTS, "CHANGELOG.md"]}

    def set_version(self, version: str) -> None:
        self.succeeds(self.script("version", "set", version))
        self.succeeds(self.script("version", "check"))

    def refuses(self, version: str, reason: str) -> None:
        before = self.texts()
        self.fails(self.script("version", "set", version), reason)
        self.assertEqual(self.texts(), before)

    def test_a_release_has_its_version_everywhere_and_dependencies_keep_theirs(self) -> None:
        self.assertIn('"9.1.0.dev0"', self.texts()["clients/python/pyproject.toml"])
        self.set_version("9.1.0")
        texts = self.texts()
        crates = tomllib.loads(texts["Cargo.lock"])["package"]
        npm = json.loads(texts["clients/typescript/package-lock.json"])
        found = {
            tomllib.loads(texts["Cargo.toml"])["workspace"]["package"]["version"],
            tomllib.loads(texts["clients/python/pyproject.toml"])["project"]["version"],
            json.loads(texts["package.json"])["version"],
            json.loads(texts["clients/typescript/package.json"])["version"],
            npm["version"],
            npm["packages"].pop("")["version"],
            self.succeeds(self.script("version")).strip(),
            *(crate["version"] for crate in crates if "source" not in crate),
        }
        self.assertEqual(found, {"9.1.0"})
        self.assertIn("\nversion: 9.1.0\n", texts["deploy/helm/Chart.yaml"])
        self.assertRegex(texts["CHANGELOG.md"], r"\n## 9.1.0\n\nReleased on [\d-]{10}\.\n\n- A ")
        original = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        self.assertEqual(
            [crate for crate in crates if "source" in crate],
            [crate for crate in original if "source" in crate],
        )
        original = json.loads((ROOT / "clients/typescript/package-lock.json").read_text())
        del original["packages"][""]
        self.assertEqual(npm["packages"], original["packages"])

    def test_the_next_version_records_the_commit_and_date_of_the_tag(self) -> None:
        self.set_version("9.1.0")
        self.refuses("9.2.0-dev", "9.1.0 has no tag")
        self.environment["GIT_COMMITTER_DATE"] = "2021-03-04T23:30:00-02:00"
        self.git("commit", "--allow-empty", "--message=Release")
        self.git("tag", "--annotate", "--message=Release", "v9.1.0")
        commit = self.git("rev-parse", "HEAD")[:8]
        self.git("commit", "--allow-empty", "--message=Later")
        self.refuses("9.1.0-dev", "v9.1.0 already exists")
        self.set_version("9.2.0-dev")
        start = f"(9.2.0)\n\n## 9.1.0\n\nReleased on 2021-03-05 from commit `{commit}`."
        self.assertEqual(self.texts()["CHANGELOG.md"], CHANGELOG.replace("(9.1.0)", start))
        self.refuses("9.2.0", "lists no changes")

    def test_an_untagged_release_can_be_withdrawn_or_renumbered(self) -> None:
        before = self.texts()
        for version in ["9.1.0", "9.1.0", "9.1.0-dev", "10.0.0-dev", "9.1.0-dev"]:
            self.set_version(version)
        self.assertEqual(self.texts(), before)

    def test_malformed_and_past_versions_are_refused(self) -> None:
        for version in ["v9.1.0", "9.1", "9.01.0", "9.1.0-rc1", "9.1.0\n"]:
            self.refuses(version, "neither X.Y.Z nor")
        for version in ["9.0.0", "8.10.0-dev"]:
            self.refuses(version, "9.0.0 is already released")

    def test_each_stale_file_is_reported_and_repaired(self) -> None:
        stale = self.texts()
        self.set_version("9.1.0")
        for name, text in stale.items():
            with self.subTest(name):
                (self.root / name).write_text(text)
                self.fails(self.script("version", "check"), name)
                self.set_version("9.1.0")

    def test_an_older_release_needs_its_commit(self) -> None:
        (self.root / "CHANGELOG.md").write_text(CHANGELOG.replace(" from commit `0123abcd`", ""))
        self.fails(self.script("version", "check"), "does not give the commit of 9.0.0")

    def test_only_the_tag_of_a_release_version_is_accepted(self) -> None:
        for tag in ["v9.1.0", "v9.1.0-dev"]:
            self.fails(self.script("version", "check", "--tag", tag), "is not a release")
        self.set_version("9.1.0")
        for tag in ["v9.1.1", "v9.1.0-dev", "9.1.0", ""]:
            self.fails(self.script("version", "check", "--tag", tag), "needs the tag v9.1.0")
        self.succeeds(self.script("version", "check", "--tag", "v9.1.0"))


class Examples(unittest.TestCase):
    """A copied example would keep installing a release after a fault is found in it."""

    def test_examples_name_no_release(self) -> None:
        listing = ["git", "ls-files", "*.md", "deploy", ":!CHANGELOG.md", ":!tests/lifecycle"]
        names = subprocess.check_output(listing, cwd=ROOT, text=True).splitlines()
        self.assertIn("docs/how-to/kubernetes.md", names)
        release = re.compile(r"(?:ranch(?:-client)?[-_:@=]+|releases/download/)v?\d+\.\d+\.\d+")
        found = {name: release.findall((ROOT / name).read_text("utf-8")) for name in names}
        self.assertEqual({name: hits for name, hits in found.items() if hits}, {}, "write VERSION")
