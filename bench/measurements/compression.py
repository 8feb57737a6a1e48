"""Measure the bytes that a sync and a backup need per byte of Markdown.

All settings are the defaults. The relay of `ranch-chaos` counts the bytes in both directions,
including headers and listings. Files with the same contents count once.
"""

from argparse import ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import BINARY, absolute, start_ranch
from .support.common import row, table
from .transfers import relayed


def notes_in(folder: Path) -> dict[bytes, Path]:
    """Find the Markdown files outside of hidden folders, by their contents."""
    paths = (it.relative_to(folder) for it in sorted(folder.rglob("*.md")) if it.is_file())
    return {(folder / it).read_bytes(): it for it in paths if "/." not in f"/{it}"}


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    manual = Path(__file__).parents[2] / "docs"
    parser.add_argument("--notes", type=Path, default=manual, help="folder (default: the manual)")


def main(notes: Path) -> None:
    """Upload the notes, download them into another folder, and take a backup."""
    found = notes_in(notes)
    size = sum(map(len, found))
    if not size:
        raise SystemExit(f"no Markdown in {notes}")
    with (
        TemporaryDirectory() as place,
        start_ranch(1, absolute(BINARY)) as ranch,
        relayed(ranch) as (behind, set_rule),
    ):
        first, second, backups = (Path(place, it) for it in ("first", "second", "backups"))
        for contents, path in found.items():
            (first / path).parent.mkdir(parents=True, exist_ok=True)
            (first / path).write_bytes(contents)
        key = ranch.add_tenant("notes").key
        table(f"{len(found):,} notes, {size / 1e6:.1f} MB", "bytes per byte")
        for name, command, folder in (
            ("sync upload", "sync --init", first),
            ("sync download", "sync --init", second),
            ("backup, transferred", "backup", backups),
        ):
            folder.mkdir(exist_ok=True)
            set_rule("count")
            behind.run(command, folder, key=key)
            row(name, f"{set_rule('none') / size:.2f}")
        stored = sum(it.stat().st_size for it in backups.rglob("*") if it.is_file())
        row("backup, stored", f"{stored / size:.2f}")
        if lost := [str(found[it]) for it in found.keys() - notes_in(second).keys()]:
            raise SystemExit(f"these notes were held back or changed: {', '.join(lost)}")
