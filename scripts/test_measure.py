"""Tests the argument checks of scripts/measure. Part of `make verify`."""

# Tests are described by their names, and use unittest so that they need no packages.
# ruff: noqa: D102, PT009

import subprocess
import unittest
from pathlib import Path

MEASURE = str(Path(__file__).with_name("measure"))


class Arguments(unittest.TestCase):
    """Starts no cluster."""

    def test_bad_values_are_refused_without_a_traceback(self) -> None:
        for option, words in {
            "--baseline=/nope": "not an executable file",
            "--cores=nan": "--cores must be",
            "--cores=inf": "--cores must be",
        }.items():
            command = [MEASURE, "scale-out", option]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            self.assertNotEqual(result.returncode, 0)
            self.assertIn(words, result.stderr)
            self.assertNotIn("Traceback", result.stderr)


if __name__ == "__main__":
    unittest.main()
