"""The versions of the other programs that a comparison needs."""

import re
import shutil
import subprocess
import sys
from functools import cache

# The releases that the performance page names.
VERSIONS_MIN = {"etcd": (3, 5), "nats-server": (2, 10), "postgres": (15, 0), "h2load": (1, 0)}
VERSIONS_MIN |= {"git": (2, 39), "rsync": (3, 2), "rg": (13, 0), "sqlite3": (3, 40)}
ADVICE = "docs/reference/performance.md says how to get it"


@cache
def check_version(program: str, path: str | None = None) -> None:
    """Print a program's version once, and exit if it is missing or too old."""
    needed = f"{program} {'.'.join(map(str, VERSIONS_MIN[program]))} or later"
    if not (file := shutil.which(program, path=path)):
        sys.exit(f"{needed} must be on the PATH: {ADVICE}")
    output = subprocess.check_output([file, "--version"], text=True)
    version = re.findall(r"\d+(?:\.\d+)+", output)[0]
    if tuple(map(int, version.split("."))) < VERSIONS_MIN[program]:
        sys.exit(f"{file} is version {version}, but this needs {needed}: {ADVICE}")
    print(f"using {program} {version}", file=sys.stderr)
