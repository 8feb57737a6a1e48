"""Measure requests with small results, by the number of notes in the phext.

Each note has about 1 KB of words and five wiki links. Ten notes link to the renamed one. The notes
are in ten top-level folders. Three of them change before each run, and the times are medians.
"""

import random
from argparse import ArgumentParser
from statistics import median

from .costs import time_ms
from .support.client import Tenant
from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table
from .support.searches import wait_for_index

LINKING_NOTES, FOLDERS, CHANGED_NOTES = 10, 10, 3


def path_of(number: int) -> str:
    """Return the path of a note."""
    return f"area{number % FOLDERS}/topic{number // 1000}/note{number}.md"


def write_notes(tenant: Tenant, count: int, rng: random.Random) -> None:
    """Store the notes."""
    words = ["".join(rng.choices("abcdefghiklmnoprstu", k=6)) for _ in range(5000)]
    texts = {"Windmill.md": "The renamed note."}
    for number in range(count):
        links = [f"[[note{rng.randrange(count)}]]" for _ in range(5)]
        links += ["[[Windmill]]"] * (number < LINKING_NOTES)
        texts[path_of(number)] = " ".join(rng.choices(words, k=130) + links)
    ops = [{"op": "write", "p": "notes", "c": path, "text": text} for path, text in texts.items()]
    tenant.another().batch(ops, 400)


def run(tenant: Tenant, changed: list[str]) -> dict[str, float]:
    """Change some notes, and return the time of each request, in ms."""
    ops = [{"op": "append", "p": "notes", "c": path, "text": " more"} for path in changed]
    before = tenant.call("batch", {"ops": ops})["results"][0]["revision"] - 1
    move, updated = "move?p=notes&update_links=true", f'"updated":{LINKING_NOTES},'
    times = {
        "`diff`": time_ms(tenant, f"diff?p=notes&at={before}", changed[-1]),
        "top-level folders": time_ms(tenant, "list?p=notes&group=3", "area0/"),
        "backlinks": time_ms(tenant, "backlinks?p=notes&c=Windmill.md", path_of(0)),
        "rename with links": time_ms(tenant, f"{move}&from=Windmill.md&to=A.md", updated, "POST"),
    }
    time_ms(tenant, f"{move}&from=A.md&to=Windmill.md", updated, "POST")
    return times


def measure(ranch: Ranch, count: int, runs: int) -> dict[str, float]:
    """Return the median times once the index exists, and a first run has filled the caches."""
    tenant, rng = ranch.add_tenant(f"notes{count}"), random.Random(1)
    write_notes(tenant, count, rng)
    tenant.another().send("search?q=windmill")
    wait_for_index(ranch)
    tenant = tenant.another()
    changes = [rng.sample(range(count), CHANGED_NOTES) for _ in range(1 + runs)]
    _, *times = (run(tenant, [path_of(number) for number in numbers]) for numbers in changes)
    return {name: median(one[name] for one in times) for name in times[0]}


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--notes", 100_000, "notes of the larger phext, at least 100")
    add_count(parser, "--runs", 15, "runs for each median")


def main(notes: int, runs: int) -> None:
    """Print a row for each request."""
    sizes = (notes // 10, notes)
    with start_ranch() as ranch:
        small, large = (measure(ranch, count, runs) for count in sizes)
    table("ms, by the number of notes", *(f"{count:,}" for count in sizes), "ratio")
    for name, time in small.items():
        row(name, time, large[name], large[name] / time)
