"""Export, import and sync, with the names and the open files of each system."""

import sqlite3
import sys
from contextlib import closing

from support import Case, files_of, save, text_of, wait_until

NOTES = {"a.md": "hay\r\noats\r\n", "Größe/日本.md": "🐎", "deep/er/x y.md": "\ufeffmarked"}
FORBIDDEN_ON_WINDOWS = ["aux.md", "com1/a.md", "a:b.md", "what?.md", "dot.", "..\\up.md"]
SAME_BUT_FOR_CASE = {"A.md": "1", "a.md": "2", "Dir/b.md": "3", "dir/c.md": "4"}


def below_notes(files: dict[str, str]) -> dict[str, str]:
    """The scrolls for the files of a folder."""
    return {f"notes/{name}": text for name, text in files.items()}


class Export(Case):
    def test_a_folder_makes_a_round_trip(self) -> None:
        separator = "\\" if self.target.is_windows else "/"
        save(self.home / "in", NOTES)
        self.ranch("import", f".{separator}in{separator}", "--at", "notes/")
        self.assertEqual(self.paths(), set(below_notes(NOTES)))
        self.ranch("export", f"out{separator}", "--at", "notes/")
        self.assertEqual(files_of(self.home / "out"), NOTES)

    def test_a_path_may_exceed_260_characters(self) -> None:
        path = "/".join(["folder" * 10] * 5) + "/a.md"
        self.store({f"notes/{path}": "hay"})
        self.ranch("export", "out/", "--at", "notes/")
        self.ranch("sync", "out", "copy/")
        self.assertEqual(self.scroll(f"copy/{path}"), "hay")

    def test_forbidden_names_are_left_out(self) -> None:
        self.only_on_windows()
        self.store(below_notes(dict.fromkeys([*FORBIDDEN_ON_WINDOWS, "z.md"], "hay")))
        error = self.refusal("export", "out/", "--at", "notes/")
        self.assertIn("6 scrolls cannot be files", error)
        self.assertEqual(files_of(self.home / "out"), {"z.md": "hay"})
        self.assertFalse((self.home / "up.md").exists())

    def test_two_scrolls_never_share_a_file(self) -> None:
        self.store(below_notes(SAME_BUT_FOR_CASE))
        export = ("export", "out/", "--at", "notes/", "--overwrite")
        if self.ignores_case():
            self.assertIn("2 scrolls cannot be files", self.refusal(*export))
            self.assertEqual(files_of(self.home / "out"), {"A.md": "1", "Dir/b.md": "3"})
        else:
            self.ranch(*export)
            self.assertEqual(files_of(self.home / "out"), SAME_BUT_FOR_CASE)
        self.ranch("import", "out", "--at", "notes/", "--replace")
        scrolls = {path: self.scroll(path) for path in self.paths()}
        self.assertEqual(scrolls, below_notes(SAME_BUT_FOR_CASE))

    def test_an_open_file_waits_for_the_next_export(self) -> None:
        self.only_on_windows()
        export = ("export", "out/", "--at", "notes/")
        self.store(below_notes({"a.md": "old", "b.md": "old"}))
        self.ranch(*export)
        self.store(below_notes({"a.md": "new", "b.md": "new"}))
        with self.opened_elsewhere("out/a.md"):
            self.assertRegex(self.refusal(*export), r"another program has .*a\.md open")
        self.assertEqual(files_of(self.home / "out"), {"a.md": "old", "b.md": "new"})
        self.ranch(*export)
        self.assertEqual(files_of(self.home / "out"), {"a.md": "new", "b.md": "new"})


class Sync(Case):
    def setUp(self) -> None:
        super().setUp()
        self.one, self.two = self.home / "one", self.home / "two"

    def sync(self, *folders: str) -> None:
        for folder in folders:
            self.ranch("sync", folder, "notes/", "--init")

    def test_edits_renames_and_deletions_reach_the_other_folder(self) -> None:
        save(self.one, NOTES | {"list.md": "1\n2\n3\n4\n5\n"})
        self.sync("one", "two")
        self.assertEqual(files_of(self.two), files_of(self.one))
        save(self.one, {"list.md": "one\n2\n3\n4\n5\n"})
        save(self.two, {"list.md": "1\n2\n3\n4\nfive\n"})
        (self.one / "deep").rename(self.one / "moved")
        (self.two / "a.md").unlink()
        self.sync("one", "two", "one")
        merged = {"list.md": "one\n2\n3\n4\nfive\n"}
        expected = merged | {"Größe/日本.md": "🐎", "moved/er/x y.md": "\ufeffmarked"}
        self.assertEqual([files_of(self.one), files_of(self.two)], [expected, expected])

    def test_a_rename_may_change_only_the_case(self) -> None:
        save(self.one, {"a.md": "hay", "dir/b.md": "oats"})
        self.sync("one", "two")
        (self.one / "a.md").rename(self.one / "A.md")
        (self.one / "dir").rename(self.one / "Dir")
        self.sync("one", "two")
        self.assertEqual(files_of(self.two), {"A.md": "hay", "Dir/b.md": "oats"})
        self.assertEqual(self.paths(), {"notes/A.md", "notes/Dir/b.md"})

    def test_two_scrolls_never_share_a_file(self) -> None:
        self.store(below_notes(SAME_BUT_FOR_CASE))
        if self.ignores_case():
            self.assertIn("differs only in case", self.refusal("sync", "one", "notes/", "--init"))
            self.assertEqual(files_of(self.one), {"A.md": "1", "Dir/b.md": "3"})
        else:
            self.sync("one")
            self.assertEqual(files_of(self.one), SAME_BUT_FOR_CASE)
        self.assertEqual(self.paths(), set(below_notes(SAME_BUT_FOR_CASE)))

    def test_forbidden_names_are_left_out(self) -> None:
        self.only_on_windows()
        self.store(below_notes(dict.fromkeys([*FORBIDDEN_ON_WINDOWS, "z.md"], "hay")))
        error = self.refusal("sync", "one", "notes/", "--init")
        self.assertEqual(error.count("Windows does not allow this name"), 6, error)
        self.assertEqual(files_of(self.one), {"z.md": "hay"})

    def test_an_open_file_waits_for_the_next_sync(self) -> None:
        self.only_on_windows()
        save(self.one, {"a.md": "old", "b.md": "old"})
        self.sync("one")
        self.store(below_notes({"a.md": "new", "b.md": "new"}))
        with self.opened_elsewhere("one/a.md"):
            self.assertIn("a.md: another program has it open", self.refusal("sync", "one"))
        self.assertEqual(files_of(self.one), {"a.md": "old", "b.md": "new"})
        self.sync("one")
        self.assertEqual(files_of(self.one), {"a.md": "new", "b.md": "new"})

    def test_a_database_is_synced_once_it_is_closed(self) -> None:
        if self.target.is_windows and sys.platform != "win32":
            self.skipTest("Wine does not see the files that Linux programs have open")
        save(self.one, {"a.md": "hay"})
        with closing(sqlite3.connect(self.one / "memory.db", isolation_level=None)) as program:
            program.execute("create table facts as select 7")
            self.assertIn("has the database open", self.refusal("sync", "one", "notes/"))
            self.assertEqual(self.paths(), {"notes/a.md"})
        self.sync("one", "two")
        with closing(sqlite3.connect(self.two / "memory.db")) as copy:
            self.assertEqual(copy.execute("select * from facts").fetchall(), [(7,)])

    def test_a_watch_follows_both_sides_until_it_is_interrupted(self) -> None:
        save(self.one, {"a.md": "hay"})
        watch = self.start(self.command("sync", "one", "notes/", "--watch"))
        wait_until("the first upload", lambda: self.scroll("notes/a.md"))
        save(self.one, {"new/größe.md": "oats"})
        wait_until("an upload", lambda: self.scroll("notes/new/größe.md") == "oats")
        self.store({"notes/a.md": "straw"})
        wait_until("a download", lambda: text_of(self.one / "a.md") == "straw")
        self.assertIn(f"is running in {self.native(self.one)}", self.refusal("sync", "one"))
        self.assertEqual(self.interrupt(watch), 0)
