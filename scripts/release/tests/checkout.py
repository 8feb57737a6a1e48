"""A scratch checkout with the real manifests and release scripts."""

# The tests use unittest so that they need no packages.
# ruff: noqa: PT009

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
MANIFESTS = [
    "Cargo.toml",
    "Cargo.lock",
    "package.json",
    "clients/python/pyproject.toml",
    "clients/typescript/package.json",
    "clients/typescript/package-lock.json",
    "deploy/helm/Chart.yaml",
]
CHANGELOG = """# Changelog

## Unreleased (9.1.0)

- A change.

## 9.0.0

Released on 2020-01-02 from commit `0123abcd`.

- An older change.
"""
# Only detects hangs.
LIMIT_S = 120

Result = subprocess.CompletedProcess[str]


class Checkout(unittest.TestCase):
    """Runs scripts without the caller's git settings, proxies and GitHub Actions variables."""

    version = "9.1.0"

    def setUp(self) -> None:
        """Creates the checkout."""
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.dist = self.root / "dist"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.root)}
        shutil.copytree(ROOT / "scripts/release", self.root / "scripts/release")
        for name in MANIFESTS:
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)
        (self.root / "CHANGELOG.md").write_text(CHANGELOG)
        self.git("init", "--quiet")
        self.succeeds(self.script("version", "set", self.version))

    def command(self, *words: str, stdin: str = "") -> Result:
        """Runs a command in the checkout."""
        return subprocess.run(
            words,
            input=stdin,
            cwd=self.root,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def script(self, name: str, *arguments: str) -> Result:
        """Runs a release script."""
        return self.command(f"scripts/release/{name}", *arguments)

    def git(self, *arguments: str) -> str:
        """Runs git, and returns its output."""
        author = ["-c", "user.name=Test", "-c", "user.email=test@example.invalid"]
        return self.succeeds(self.command("git", *author, *arguments))

    def succeeds(self, result: Result) -> str:
        """Asserts that a command succeeded, and returns its output."""
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def fails(self, result: Result, reason: str) -> None:
        """Asserts that a command failed for the given reason."""
        self.assertIn(reason, result.stderr)
        self.assertNotEqual(result.returncode, 0)
        self.assertNotIn("Traceback", result.stderr)

    def fill_dist(self, *platforms: str) -> None:
        """Creates a stand-in for each release file: a script that prints the file's name."""
        self.dist.mkdir(exist_ok=True)
        for pattern in self.succeeds(self.script("files", *platforms)).split():
            name = pattern.replace("*", "any")
            (self.dist / name).write_text(f"#!/bin/sh\necho {name}\n")

    def build_tag(self, server: str, tag: str = "v9.1.0") -> None:
        """Sets the variables that GitHub Actions provides for a tag."""
        self.environment |= {"GITHUB_SERVER_URL": server, "GITHUB_REPOSITORY": "owner/name"}
        self.environment |= {"GITHUB_REF_TYPE": "tag", "GITHUB_REF_NAME": tag}
