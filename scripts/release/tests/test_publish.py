"""Tests scripts/release/finish, and scripts/release/publish with a stand-in for gh."""

# ruff: noqa: D102, PT009

import re

from checkout import ROOT, Checkout


class Publish(Checkout):
    """Begins with the files for release 9.1.0. No test contacts the server that it names."""

    def setUp(self) -> None:
        super().setUp()
        self.fill_dist()
        self.build_tag("https://forge.invalid")
        gh = self.root / "gh"
        gh.write_text('#!/bin/sh\nprintf "%s\\n" "$@" >"$0.arguments"; cat >"$0.notes"\n')
        gh.chmod(0o755)
        self.environment["PATH"] = f"{self.root}:{self.environment['PATH']}"

    def test_all_files_are_published_with_their_checksums(self) -> None:
        (self.dist / "ranch-linux-x86_64.profdata").write_text("optional")
        for _ in range(2):
            self.succeeds(self.script("finish", "dist"))
        self.succeeds(self.script("publish", "dist"))
        arguments = (self.root / "gh.arguments").read_text().splitlines()
        self.assertEqual(arguments[:3], ["release", "create", "v9.1.0"])
        self.assertIn("--repo forge.invalid/owner/name --verify-tag", " ".join(arguments))
        files = {file.name for file in self.dist.iterdir()}
        self.assertEqual({word[2:] for word in arguments if word.startswith("./")}, files)
        listed = (self.dist / "SHA256SUMS").read_text().split()[1::2]
        self.assertEqual({*listed, "SHA256SUMS"}, files)
        script = "https://forge.invalid/owner/name/releases/download/v9.1.0/install.sh"
        self.assertIn(f"curl -fsSL {script} | sh", (self.root / "gh.notes").read_text())

    def test_an_incomplete_or_damaged_release_is_not_published(self) -> None:
        self.succeeds(self.script("finish", "dist"))
        (self.dist / "ranch_9.1.0_arm64.deb").write_text("")
        self.fails(self.script("publish", "dist"), "did NOT match")
        next(self.dist.glob("*win_amd64.whl")).unlink()
        self.fails(self.script("finish", "dist"), "ranch_9.1.0_arm64.deb ranch-*win_amd64.whl")
        self.fails(self.script("publish", "dist"), "SHA256SUMS")
        self.assertFalse((self.root / "gh.arguments").exists())
        self.succeeds(self.script("finish", "dist", "linux-x86_64"))

    def test_a_wrong_tag_is_not_published(self) -> None:
        self.succeeds(self.script("finish", "dist"))
        self.build_tag("https://forge.invalid", "v9.1.1")
        for name in ["publish", "finish"]:
            self.fails(self.script(name, "dist"), "needs the tag v9.1.0")
        self.assertFalse((self.root / "gh.arguments").exists())

    def test_the_workflow_builds_every_client_that_make_dist_does_not(self) -> None:
        workflow = (ROOT / ".github/workflows/release.yml").read_text()
        built = set(re.findall(r"name: (ranch-client-[\w.-]+)", workflow))
        required = {file.name for file in self.dist.glob("ranch-client-*")}
        self.assertEqual(built, {name for name in required if "linux" not in name})
