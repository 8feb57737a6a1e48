"""Tests how scripts/measure rejects bad arguments and disturbed runs. Part of `make verify`."""

# Tests are described by their names, and use unittest so that they need no packages.
# ruff: noqa: D102, PT009, PT027

import os
import signal
import subprocess
import sys
import time
import unittest
from pathlib import Path

sys.dont_write_bytecode = True

from measurements.support.processes import POLL_S, undisturbed  # noqa: E402

MEASURE = str(Path(__file__).with_name("measure"))


class Arguments(unittest.TestCase):
    """Starts no cluster."""

    def test_bad_values_are_refused_without_a_traceback(self) -> None:
        for option, words in {
            "--baseline=/nope": "not an executable file",
            "--baseline=true": "not a `ranch` binary",
            "--seconds=0.5": "not a whole number",
            "--cores=nan": "--cores must be",
            "--cores=inf": "--cores must be",
        }.items():
            command = [MEASURE, "scale-out", option]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            self.assertNotEqual(result.returncode, 0)
            self.assertIn(words, result.stderr)
            self.assertNotIn("Traceback", result.stderr)

    def test_a_missing_binary_is_named_without_a_traceback(self) -> None:
        command = ["env", "RANCH=/nope", MEASURE, "compare", "--no-etcd", "--no-nats"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 1)
        self.assertIn("measure: `/nope up` did not start", result.stderr)
        self.assertNotIn("Traceback", result.stderr)


class Disturbances(unittest.TestCase):
    """A sleeping process stands for a server."""

    def setUp(self) -> None:
        self.server = subprocess.Popen(["sleep", "600"])
        self.addCleanup(self.server.wait)
        self.addCleanup(self.server.kill)

    def send(self, number: int) -> None:
        self.server.send_signal(number)
        os.waitid(os.P_PID, self.server.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)

    def test_a_server_that_exits_fails_the_run(self) -> None:
        with self.assertRaisesRegex(RuntimeError, "exited"), undisturbed([self.server.pid]):
            self.send(signal.SIGKILL)

    def test_a_pause_fails_the_run_even_if_it_ends(self) -> None:
        with self.assertRaisesRegex(RuntimeError, "paused"), undisturbed([self.server.pid]):
            self.send(signal.SIGSTOP)
            time.sleep(8 * POLL_S)
            self.server.send_signal(signal.SIGCONT)

    def test_only_a_lost_server_replaces_another_error(self) -> None:
        with self.assertRaises(ConnectionError), undisturbed([self.server.pid]):
            raise ConnectionError
        with self.assertRaisesRegex(RuntimeError, "exited"), undisturbed([self.server.pid]):
            self.server.kill()
            self.server.wait()
            raise ConnectionError


if __name__ == "__main__":
    unittest.main()
