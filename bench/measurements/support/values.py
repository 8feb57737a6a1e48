"""The content that comparisons write: English prose, random ASCII text, or random bytes.

The prose is the Linux kernel's documentation, by the kernel developers, from Debian's linux-doc.
"""

import gzip
import random
import re
import string
import sys
from functools import cache
from pathlib import Path

KINDS = ["prose", "ascii", "random"]
# Random text of these 85 characters compresses by at most a fifth, and contains no links.
ALPHABET = (string.ascii_letters + string.digits + "!#$%&()*+-;<=>?@^_`{|}~").encode()
RANDOM_BYTES = 16 << 20
# Code, tables and markup have a lower share of letters, and would compress unusually well.
LETTERS_MIN = 0.7


def _prose() -> bytes:
    """Join the documentation's paragraphs, each only once and without its indentation."""
    folder = max(Path("/usr/share/doc").glob("linux-doc*/Documentation"), default=None)
    files = sorted(folder.rglob("*.rst.gz")) if folder else []
    if not files:
        sys.exit("no prose found: install the Debian package linux-doc, or pass --values random")
    texts = (gzip.decompress(it.read_bytes()) for it in files if "translations" not in it.parts)
    paragraphs = (b" ".join(it.split()) for text in texts for it in text.split(b"\n\n"))
    return b"\n\n".join(
        it
        for it in dict.fromkeys(paragraphs)
        if re.fullmatch(rb"[ -~]+", it)
        and len(re.sub(rb"[^a-z]+", b"", it)) > LETTERS_MIN * len(it)
    )


@cache
def content(kind: str) -> bytes:
    """Return the bytes from which values are cut."""
    if kind == "prose":
        return _prose()
    data = random.Random(1).randbytes(RANDOM_BYTES)
    return data.translate((ALPHABET * 4)[:256]) if kind == "ascii" else data
