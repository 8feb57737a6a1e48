"""All jobs, in the order in which they run."""

from collections.abc import Callable
from typing import NamedTuple

from . import files, scrolls, searches
from .trial import Trial

INTERFACES = {
    "http": "HTTP",
    "cli": "command line",
    "python": "Python",
    "typescript": "TypeScript",
    "mcp": "MCP",
}
ALL = " ".join(INTERFACES)
NO_MCP, NO_CLI = "http cli python typescript", "http python typescript mcp"
API, CLIENTS = "http python typescript", "cli python typescript"

# The jobs that fill write buffers.
BULK_WRITES = {"start", "restore", "batch-write", "undo", "copy", "move", "delete", "revert"}
BULK_WRITES |= {"edit", "upload", "import", "sync-up", "undo-moved", "erase-moved"}


class Job(NamedTuple):
    """`title` may name the attributes of `Inputs`. Of two peers, the second is for the commands."""

    name: str
    title: str
    interfaces: str
    peers: str
    run: Callable[[Trial], None]

    def peer(self, interface: str) -> str:
        """Return the client with which an interface is compared."""
        return self.peers.split()[-1 if interface == "cli" else 0]


ETCD, FTS5 = "etcd etcdctl", "FTS5 sqlite3"
# A cluster is started and backed up, and etcd replays its changes, while it has only the notes. The
# first search precedes all others.
JOBS = [
    Job("start", "start after a crash", "cli", "etcdctl", files.start),
    Job("backup", "back up", "cli", "etcdctl", files.back_up),
    Job("restore-in-place", "restore one changed note", "cli", "rsync", files.restore_in_place),
    Job("restore", "restore the backup", "cli", "etcdctl", files.restore),
    Job("idle", "idle for a second", "cli", "etcdctl", files.idle),
    Job("list", "list all paths", ALL, "etcd", scrolls.list_all),
    Job("level", "list {folders:,} subfolders", API, "etcd", scrolls.list_level),
    Job("export", "list or export with texts", CLIENTS, "etcd", files.export),
    Job("watch", "watch from the start", ALL, "etcd", scrolls.watch),
    Job("read", "read {calls:,} notes singly", ALL, ETCD, scrolls.read),
    Job("batch-read", "read all in batches", API, "etcd", scrolls.read_batches),
    Job("write", "write {calls:,} notes singly", ALL, ETCD, scrolls.write),
    Job("append", "append {calls:,} lines", ALL, ETCD, scrolls.append),
    Job("merge", "merge {calls:,} edits", NO_CLI, "git", scrolls.merge),
    Job("lock", "lock {calls:,} times", ALL, ETCD, scrolls.lock),
    Job("keys", "add {calls:,} child keys", NO_MCP, ETCD, scrolls.add_keys),
    Job("watchers", "10 events for {tenth:,} watchers", "http", "etcd", scrolls.notify),
    Job("history", "list {versions:,} versions", ALL, "git", scrolls.history),
    Job("recent", "10 × the latest of {changes:,} changes", "mcp", "git", scrolls.recent),
    Job("read-old", "read {calls:,} old versions", ALL, ETCD, scrolls.read_old),
    Job("diff", "list {tenth:,} differences", NO_MCP, "git", scrolls.diff),
    Job("patch", "print them as a patch", "cli", "git", scrolls.patch),
    Job("undo", "undo an agent's {tenth:,} edits", ALL, "git", scrolls.undo),
    Job("batch-write", "write all in batches", API, "etcd", scrolls.write_batches),
    Job("copy", "copy the folder", ALL, "etcd", scrolls.copy),
    Job("move", "move the folder", ALL, "etcd", scrolls.move),
    Job("delete", "delete the folder", ALL, "etcd", scrolls.delete),
    Job("revert", "revert the deletion", ALL, "etcd", scrolls.revert),
    Job("index", "first search, with indexing", "http", "FTS5", searches.index),
    Job("words", "10 searches for two words", ALL, FTS5, searches.words),
    Job("phrase", "10 phrases of common words", ALL, FTS5, searches.phrase),
    Job("question", "10 questions", ALL, FTS5, searches.question),
    Job("regex", "all matches of a regular expression", NO_MCP, "ripgrep", searches.grep),
    Job("log", "10 × append to {text_mb:g} MB and search", ALL, FTS5, searches.append_and_search),
    Job("backlinks", "backlinks of 10 notes", "http", "ripgrep", searches.backlinks),
    Job("rename", "rename 10 notes with links", ALL, "ripgrep", searches.rename),
    Job("edit", "edit a word in {text_mb:g} MB", ALL, "rsync", files.edit),
    Job("upload", "upload {file_mb:g} MB", NO_MCP, "rsync", files.upload),
    Job("upload-change", "upload a change to it", CLIENTS, "rsync", files.upload_changed),
    Job("download", "download {file_mb:g} MB", NO_MCP, "rsync", files.download),
    Job("download-change", "download a change to it", CLIENTS, "rsync", files.download_changed),
    Job("import", "import the folder", "cli", "rsync", files.first_import),
    Job("import-unchanged", "import it again", "cli", "rsync", files.import_unchanged),
    Job("export-folder", "export the folder", "cli", "rsync", files.export_folder),
    Job("export-part", "export 100 of its notes", "cli", "rsync", files.export_subfolder),
    Job("sync-up", "first sync, up", "cli", "rsync", files.sync_up),
    Job("sync-down", "first sync, down", "cli", "rsync", files.sync_down),
    Job("sync-unchanged", "sync no change", "cli", "git", files.sync_unchanged),
    Job("sync-edit", "sync one edit", "cli", "git", files.sync_edit),
    Job("sync-ignored", "sync beside {ignored:,} ignored files", "cli", "git", files.sync_ignored),
    Job("sync-renames", "sync {tenth:,} renames", "cli", "git", files.sync_renames),
    Job("sync-equal", "sync {tenth:,} moved equal files", "cli", "git", files.sync_equal),
    Job("undo-moved", "undo {many:,} edits and moves", "http cli", "git", scrolls.undo_moved),
    Job("erase-moved", "erase {many:,} moved notes' past", "http cli", "git", scrolls.erase_moved),
]
