"""PostgreSQL with two standbys and quorum commit, under load from its own pgbench.

A write is one prepared statement that updates a row and adds the version to a history table. Reads
go to the primary. pgbench cannot send varying content, so a write copies its value from a table.
"""

import os
import re
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory, gettempdir

from .cluster import free_ports
from .common import wait_until
from .peers import check_version
from .processes import undisturbed
from .systems import Load, Result
from .values import content

# PostgreSQL does not run as root.
USER = "nobody" if os.getuid() == 0 else None
# The data fits in memory, and no run is interrupted by a checkpoint.
SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_connections = {connections}
shared_buffers = 1GB
max_wal_size = 8GB
default_toast_compression = lz4
synchronous_commit = on
synchronous_standby_names = 'ANY 1 (*)'
"""
SCHEMA = """
CREATE TABLE notes (key int PRIMARY KEY, revision bigint, body {kind}) WITH (fillfactor = 70);
CREATE TABLE history (key int, revision bigint, body {kind}, PRIMARY KEY (key, revision));
CREATE UNLOGGED TABLE corpus (id serial PRIMARY KEY, body {kind});
COPY corpus (body) FROM STDIN (FORMAT csv);
{rows}\\.
ANALYZE corpus;
"""
FILL = """
INSERT INTO notes
SELECT key, 1, body FROM generate_series(1, {keys}) key JOIN corpus ON id = 1 + key % {values};
VACUUM ANALYZE notes;
"""
SCRIPTS = {
    "read": """
\\set key random(1, {keys})
SELECT body FROM notes WHERE key = :key;
""",
    "write": """
\\set key random(1, {keys})
\\set value random(1, {values})
WITH written AS (
    INSERT INTO notes SELECT :key, 1, body FROM corpus WHERE id = :value
    ON CONFLICT (key) DO UPDATE SET revision = notes.revision + 1, body = excluded.body
    RETURNING *
) INSERT INTO history SELECT * FROM written;
""",
}


def find_postgres() -> str:
    """Return a PATH with PostgreSQL's programs, or exit."""
    path = ":".join([*map(str, Path("/usr/lib/postgresql").glob("*/bin")), os.environ["PATH"]])
    check_version("postgres", path)
    return path


class Postgres:
    """A primary and two standbys on loopback. They end with `stack`."""

    def __init__(self, stack: ExitStack, clients: int) -> None:
        is_private = USER and subprocess.call(["test", "-x", gettempdir()], user=USER)
        parent = "/var/tmp" if is_private else None  # noqa: S108 (gets a random name)
        self._stack, self._folder = stack, stack.enter_context(TemporaryDirectory(dir=parent))
        if USER:
            shutil.chown(self._folder, USER)
        primary, *standbys = free_ports(3)
        self._variables = {"PATH": find_postgres(), "PGHOST": "127.0.0.1", "PGPORT": str(primary)}
        self._variables["PGDATABASE"] = "postgres"
        self.run(f"initdb --no-sync --auth=trust {primary}")
        settings = SETTINGS.format(connections=clients + 10)
        Path(self._folder, str(primary), "postgresql.auto.conf").write_text(settings)
        self._start(primary)
        wait_until(lambda: not subprocess.call(["pg_isready", "-q"], env=self._variables), 0.1, 60)
        # Copying and deleting their files can take longer than a run.
        for name in ("template0", "template1"):
            drop = f"ALTER DATABASE {name} IS_TEMPLATE false; DROP DATABASE {name};"
            self.sql(f"SET synchronous_commit = off; {drop}")
        for port in standbys:
            self.run(f"pg_basebackup --no-sync --checkpoint=fast --write-recovery-conf -D {port}")
            self._start(port)
        quorum = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        wait_until(lambda: int(self.sql(quorum)) == len(standbys), limit_s=60)

    def _start(self, port: int) -> None:
        command = ["postgres", "-D", str(port), "-p", str(port)]
        server = subprocess.Popen(
            command, cwd=self._folder, env=self._variables, user=USER, stderr=subprocess.DEVNULL
        )
        self._stack.callback(self._stack.enter_context(server).send_signal, signal.SIGQUIT)
        self._stack.enter_context(undisturbed([server.pid]))

    def run(self, words: str, text: str = "") -> str:
        """Run one of PostgreSQL's programs with this input, and return its output."""
        run = subprocess.run(
            words.split(),
            input=text,
            cwd=self._folder,
            env=self._variables,
            user=USER,
            text=True,
            capture_output=True,
            check=False,
        )
        if run.returncode:
            raise RuntimeError(f"`{words}` has failed: {run.stderr}")
        return run.stdout + run.stderr

    def sql(self, statements: str) -> str:
        """Run statements on the primary."""
        return self.run("psql -XAtq --set ON_ERROR_STOP=1", statements)


def run_on_postgres(load: Load) -> Result:
    """Measure the rate of PostgreSQL, after a second of warm-up."""
    data, is_text = content(load.values), load.values != "random"
    values = [data[end - load.size : end] for end in range(load.size, len(data), load.size)]
    if load.mode == "read":
        del values[load.tenants * load.keys :]
    # pgbench would receive prose from a bytea in hexadecimal, at twice the size.
    rows = (it.decode().replace('"', '""') if is_text else f"\\x{it.hex()}" for it in values)
    schema = SCHEMA.format(
        kind="text" if is_text else "bytea", rows="".join(f'"{it}"\n' for it in rows)
    )
    counts = {"keys": load.tenants * load.keys, "values": len(values)}
    script = SCRIPTS[load.mode].format(**counts)
    pgbench = f"pgbench --no-vacuum --protocol=prepared --file=- --client={load.clients}"
    with ExitStack() as stack:
        postgres = Postgres(stack, load.clients)
        postgres.sql(schema + (FILL.format(**counts) if load.mode == "read" else ""))
        os.sync()
        # The last second does not always get a progress line.
        report = postgres.run(f"{pgbench} --progress=1 --time={load.seconds + 2}", script)
    return Result(fmean(map(float, re.findall(r"([\d.]+) tps,", report)[1 : 1 + load.seconds])))
