"""`ranch sync --install` and `--uninstall`."""

import json
import shutil
import socket
import sys
from pathlib import Path

from services import ServiceCase
from support import LIMIT_S, files_of, save, text_of, wait_until

NEEDS_DECISION = 78


class Service(ServiceCase):
    def setUp(self) -> None:
        super().setUp()
        self.ranch("login", self.target.url, stdin=self.key.encode())
        # Each service manager or its file format would interpret some of this.
        self.name = "Ann's 100% %h %PATH% $HOME ${X} $(Arg0) & ;"
        self.name += "" if self.target.is_windows else ' "a" <b> \\'
        self.folder = self.home / self.name
        save(self.folder, {"a.md": "hay"})

    def assert_is_synced_in_background(self, text: str) -> None:
        self.store({"notes/a.md": text})
        wait_until("a download", lambda: text_of(self.folder / "a.md") == text)

    def use_stand_in(self, program: str) -> None:
        if not self.has_stand_ins:
            self.skipTest("needs stand-ins")
        self.use_manager(program)

    def check_life_of_a_service(self) -> None:
        self.install(self.name)
        self.assertEqual(self.scroll("notes/a.md"), "hay")
        self.assert_is_synced_in_background("oats")
        [definition] = self.definitions()
        for encoding in ("utf-8", "utf-16-le"):
            self.assertNotIn(self.key.encode(encoding), definition.read_bytes())

        self.install(f"{self.folder.name}/.")
        self.assertEqual(self.definitions(), [definition])
        self.assert_is_synced_in_background("straw")

        removed = json.loads(self.ranch("sync", self.name, "--uninstall", "--json"))
        self.assertEqual(removed["folder"], self.native(self.folder))
        self.assertEqual(self.definitions(), [])
        self.assertEqual(files_of(self.folder), {"a.md": "straw"})
        # A service that still ran would have locked the folder.
        self.ranch("sync", self.name)
        self.assertIn("no service syncs", self.refusal("sync", self.name, "--uninstall"))

    def test_a_service_keeps_the_proxy_settings(self) -> None:
        if not self.has_stand_ins or self.target.is_windows or sys.platform != "linux":
            self.skipTest("needs stand-ins and /proc")
        setting = "barn.test, 10.0.0.0/8"
        self.env["NO_PROXY"] = setting
        for program in ("systemctl", "launchctl"):
            self.use_manager(program)
            self.install(self.name)
            self.assert_is_synced_in_background(program)
            [pid] = [file.read_text().strip() for file in self.state.glob("*.pid")]
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
            variables = Path("/proc", [pid, *children][-1], "environ").read_text()
            self.assertIn(f"NO_PROXY={setting}", variables)
            self.ranch("sync", self.name, "--uninstall")

    def test_a_systemd_unit(self) -> None:
        self.use_stand_in("systemctl")
        self.check_life_of_a_service()

    def test_a_launchd_agent(self) -> None:
        self.use_stand_in("launchctl")
        self.check_life_of_a_service()

    def test_a_scheduled_task_or_the_real_service(self) -> None:
        self.use_manager("schtasks")
        self.check_life_of_a_service()

    def test_systemd_accepts_the_unit_of_a_program_at_any_path(self) -> None:
        self.use_stand_in("systemctl")
        analyze = shutil.which("systemd-analyze")
        self.assertTrue(analyze or sys.platform != "linux", "install the package systemd")
        for place in ("100% of %h", "it's $HOME"):
            program = self.home / place / "ranch"
            program.parent.mkdir()
            try:
                program.hardlink_to(self.target.client.resolve())
            except OSError:
                shutil.copy(self.target.client, program)
            self.execute([str(program), "sync", self.name, "notes/", "--install"])
            self.assert_is_synced_in_background(place)
            if analyze:
                self.env["XDG_RUNTIME_DIR"] = str(self.state)
                verify = [analyze, "--user", "verify", str(self.definitions()[0])]
                self.assertEqual(self.execute(verify).stderr, b"")

    def test_a_failed_installation_leaves_things_as_they_were(self) -> None:
        self.use_stand_in("systemctl")
        with_key = ("--url", self.target.url, "--key", self.key)
        self.assertIn("ranch login", self.refusal("sync", self.name, "--install", *with_key))
        self.assertIn("no folder", self.refusal("sync", "typo", "--install"))
        self.assertIn("control character", self.refusal("sync", "a\nb", "--install", "--init"))
        self.assertEqual((self.definitions(), self.paths()), ([], set()))

        self.install(self.name)
        error = self.refusal("sync", self.name, "typo/", "--install", status=NEEDS_DECISION)
        self.assertIn("--reconnect", error)
        self.assert_is_synced_in_background("oats")

        # The folder must vanish in one step, because the service may still be saving its state.
        self.folder.rename(self.home / "trash")
        self.ranch("sync", self.name, "--uninstall")
        self.script("bin/systemctl", sh="echo Failed to connect to bus >&2; exit 1", cmd="")
        error = self.refusal("sync", self.name, "notes/", "--install", "--init")
        self.assertRegex(error, "Failed to connect to bus.*has no service")
        self.assertEqual(self.definitions(), [])

    def test_an_interrupted_installation_keeps_the_earlier_service(self) -> None:
        self.use_stand_in("systemctl")
        self.install(self.name)
        definitions = self.definitions()
        with socket.create_server(("127.0.0.1", 0)) as silent:
            silent.settimeout(LIMIT_S)
            [file] = self.home.rglob("contexts.json")
            stored = json.loads(file.read_bytes())
            url = f"http://127.0.0.1:{silent.getsockname()[1]}"
            stored["contexts"]["silent"] = {"url": url, "key": self.key}
            file.write_text(json.dumps(stored))
            again = self.start(self.command("sync", self.name, "--install", "--context", "silent"))
            with silent.accept()[0]:
                status = self.interrupt(again)
        self.assertEqual((self.definitions(), status), (definitions, 1))
        self.assert_is_synced_in_background("oats")

    def test_a_path_that_is_not_synced_does_not_prevent_the_service(self) -> None:
        self.use_stand_in("systemctl")
        self.store({"notes/todo": "hay", "notes/todo/later": "oats"})
        self.assertIn("not synced", self.refusal("sync", self.name, "notes/", "--install"))
        self.assert_is_synced_in_background("oats")

    def test_the_supervisor_waits_for_the_disk_and_for_a_decision(self) -> None:
        save(self.folder, {f"{number}.md": "hay" for number in range(10)})
        self.env["RANCH_CONFIG_DIR"] = self.native(self.home / "config")
        self.ranch("login", self.target.url, stdin=self.key.encode())
        self.ranch("sync", self.name, "notes/")
        del self.env["RANCH_CONFIG_DIR"]
        record = self.home / "config/services/notes.json"
        save(record.parent, {record.name: json.dumps({"folder": self.native(self.folder)})})

        disk = self.folder.rename(self.home / "unmounted")
        self.folder.mkdir()
        supervisor = self.start(self.command("supervise-sync", self.native(record)))
        wait_until("the supervisor", lambda: "waiting for" in log_of(record))
        self.assertEqual(list(self.folder.iterdir()), [])

        for file in disk.glob("?.md"):
            file.unlink()
        save(disk, {"new.md": "oats"})
        self.folder.rmdir()
        disk.rename(self.folder)
        wait_until("the question", lambda: "--allow-deletions" in log_of(record))
        self.assertEqual(self.scroll("notes/new.md"), "oats")
        self.ranch("sync", self.name, "--undo-changes")
        self.assertEqual(text_of(self.folder / "0.md"), "hay")
        self.assert_is_synced_in_background("straw")
        record.unlink()
        self.assertEqual(supervisor.wait(LIMIT_S), 0)


def log_of(record: Path) -> str:
    """What the supervisor of a record has logged."""
    return text_of(record.with_suffix(".log")) or ""
