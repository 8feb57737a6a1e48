"""Tests scripts/outdated with an index in a temporary directory. Part of `make verify`."""

# Tests are described by their names, and use unittest so that they need no packages.
# ruff: noqa: D102, PT009

import json
import subprocess
import tempfile
import unittest
from pathlib import Path

import tomllib

ROOT = Path(__file__).parent.parent


class Outdated(unittest.TestCase):
    """Begins with the real Cargo.lock, and an index that has only its versions."""

    def setUp(self) -> None:
        self.index = Path(self.enterContext(tempfile.TemporaryDirectory()))
        packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        self.locked = {package["name"]: package["version"] for package in packages}
        for name, version in self.locked.items():
            self.publish(name, version)

    def file(self, name: str) -> Path:
        folder = {1: "1", 2: "2", 3: f"3/{name[0]}"}.get(len(name), f"{name[:2]}/{name[2:4]}")
        return self.index / folder / name

    def publish(self, name: str, *versions: str, yanked: bool = False) -> None:
        self.file(name).parent.mkdir(parents=True, exist_ok=True)
        with self.file(name).open("a") as file:
            for version in versions:
                print(json.dumps({"name": name, "vers": version, "yanked": yanked}), file=file)

    def pin(self, name: str, version: str) -> None:
        self.locked[name] = version
        self.file(name).unlink()
        self.publish(name, version)

    def check(self, *args: str) -> tuple[int, str]:
        lock = self.index / "Cargo.lock"
        package = '[[package]]\nname = "{}"\nversion = "{}"\n'
        lock.write_text("".join(package.format(*item) for item in self.locked.items()))
        command = [
            str(ROOT / "scripts/outdated"),
            f"--index={self.index.as_uri()}",
            f"--lock={lock}",
        ]
        done = subprocess.run([*command, *args], capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    def test_older_yanked_and_pre_releases_are_not_reported(self) -> None:
        self.publish("tokio", "0.2.0", "99.0.0-rc.1")
        self.publish("tokio", "99.0.0", yanked=True)
        self.assertEqual(self.check(), (0, ""))

    def test_the_stable_release_of_a_pinned_pre_release_is_reported(self) -> None:
        self.pin("openraft", "0.10.0-alpha.37")
        self.publish("openraft", "0.10.0", "0.9.25", "0.11.0-alpha.1")
        self.assertEqual(self.check(), (1, "openraft 0.10.0-alpha.37 has newer releases: 0.10.0\n"))

    def test_a_skipped_release_hides_no_other(self) -> None:
        self.pin("h2", "0.9.0+build-1")
        self.publish("h2", "1.0.0", "0.10.0+build-2", "0.9.1")
        expected = "h2 0.9.0+build-1 has newer releases: 0.9.1, 0.10.0+build-2\n"
        self.assertEqual(self.check("--skip=h2 1.0.0"), (1, expected))

    def test_a_crate_that_cannot_be_checked_is_an_error(self) -> None:
        self.file("hyper").unlink()
        self.file("prost").write_text("")
        self.file("rustls").write_text("<html>")
        del self.locked["tokio"]
        self.publish("tonic", "99.0.0")
        status, output = self.check()
        self.assertEqual(status, 2)
        for name in ["hyper", "prost", "rustls", "tokio"]:
            self.assertIn(f"cannot check {name}: ", output)
        self.assertIn("has newer releases: 99.0.0", output)


if __name__ == "__main__":
    unittest.main()
