"""Tests how scripts/measure rejects bad arguments and disturbed runs, and how it judges results.

Part of `make verify`.
"""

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

from measurements.jobs.inputs import Inputs  # noqa: E402
from measurements.jobs.meter import Cost  # noqa: E402
from measurements.jobs.report import Sizes, cell  # noqa: E402
from measurements.support.cluster import builds  # noqa: E402
from measurements.support.confidence import ratio_with_interval  # noqa: E402
from measurements.support.figures import HEADER, derive  # noqa: E402
from measurements.support.processes import POLL_S, undisturbed  # noqa: E402
from measurements.writes import Result, comparison  # noqa: E402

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


class Results(unittest.TestCase):
    """Uses invented figures."""

    def test_a_load_is_lost_only_if_every_round_is(self) -> None:
        def lost(*rounds: tuple[float, float]) -> str:
            ours = [Result(rate, 1, p99_ms, 1, 1, 1, 1) for rate, p99_ms in rounds]
            return comparison(ours, [Result(100, 1, 10, 1, 1, 1, 1)] * len(ours))[-1]

        self.assertEqual(lost((50, 20), (96, 11.4)), "")
        self.assertEqual(lost((50, 20), (94, 11.4)), "rate")
        self.assertEqual(lost((50, 20), (94, 11.6)), "rate, p99")

    def test_a_ratio_is_bold_only_if_its_rounds_agree_well_enough(self) -> None:
        self.assertEqual(ratio_with_interval([0.96, 0.97, 0.98]), "**0.970 (0.945 to 0.995)**")
        self.assertEqual(ratio_with_interval([0.94, 0.97, 1.0]), "0.970 (0.898 to 1.047)")
        self.assertEqual(ratio_with_interval([0.5]), "0.500 (one round)")

    def test_a_job_is_marked_if_its_median_exceeds_a_limit(self) -> None:
        def rounds(*ms: tuple[int, int]) -> list[Sizes]:
            return [Sizes(*(Cost(servers_s=it / 1000) for it in sizes)) for sizes in ms]

        peer = rounds((1, 10), (1, 20), (1, 10))
        ours = rounds((10, 110), (20, 220), (10, 900))
        self.assertEqual(cell(ours, peer), "11× (220 ms, ↑11, 0 MiB)")
        ours = rounds((10, 160), (10, 320), (10, 100))
        self.assertEqual(cell(ours, peer), "**16×** (160 ms, **↑16**, 0 MiB)")
        self.assertEqual(cell(ours, None), "failed")

    def test_the_inputs_of_jobs_depend_only_on_the_seed(self) -> None:
        first, again, other = (Inputs(100, seed) for seed in (1, 1, 2))
        first.sample("an earlier job", 5)
        self.assertEqual(first.sample("a job", 5), again.sample("a job", 5))
        self.assertNotEqual(first.notes, other.notes)

    def test_several_baselines_have_distinct_names(self) -> None:
        self.assertEqual(list(builds([])), ["Ranch"])
        self.assertEqual(list(builds(["/b/old"])), ["Ranch", "baseline"])
        names = list(builds(["/b/old/ranch", "/b/new/ranch"]))
        self.assertEqual(names, ["Ranch", "`old/ranch`", "`new/ranch`"])

    def test_the_readme_shows_the_least_favourable_load(self) -> None:
        rates = "| per second | values | clients | nodes | Ranch | etcd | Ranch / etcd |\n|---|\n"
        rates += "".join(
            f"| {mode} | {values} | 1 | 3 | {rate} | 100 | {rate / 100:.2f} (one round) |\n"
            for mode in ("writes", "reads")
            for values in ("prose", "random")
            for rate in (1011, 222, 333)
        )
        commands = "scale-out", "compare --h2load", "compare --postgres"
        latencies = "| load | Ranch divided by | median | p99 |\n|---|\n"
        latencies += "| fixed | etcd | 0.50 (0.25 to 0.80) | 2.00 (one round) |\n"
        outputs = dict.fromkeys(commands, rates) | {"writes --etcd": latencies}
        sustained = "| Ranch divided by | rate |\n|---|\n| etcd | 3.33 |\n| etcd | 1.11 |\n"
        outputs["writes --sustained --etcd"] = sustained
        readme, chart = derive(outputs, HEADER)
        self.assertEqual(readme.count("| 2.22 (one round) |"), 3)
        self.assertIn("sustained writes, 64 clients | 1.11 |", readme)
        self.assertIn("median latency | 2.00 (1.25 to 4.00) |", readme)
        self.assertIn("p99 latency | 0.50 (one round) |", readme)
        self.assertEqual((chart.count(">222<"), chart.count(">333<")), (2, 0))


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
