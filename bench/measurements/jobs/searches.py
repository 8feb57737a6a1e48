"""The jobs that search texts and follow links."""

import re
from dataclasses import replace
from pathlib import Path

from measurements.support.corpus import WORDS

from .inputs import OPEN_TASK, Inputs
from .interfaces import RESULTS
from .stores import Store
from .trial import Trial, expect, expect_items, expect_texts, stored_notes

QUERIES = 10
LOG, NEEDLE = "log.md", "needle"


def _indexed_notes(trial: Trial) -> Store:
    store = trial.shared(stored_notes)
    _warm_up(trial, store)
    return store


def _warm_up(trial: Trial, store: Store) -> None:
    """Let Ranch build its index."""
    if store.pids():
        trial.step(store, "search", [NEEDLE], "all")


def _expect_all_terms(inputs: Inputs, found: list[str], terms: list[str]) -> None:
    """Check the best results. MCP continues with texts that have only some of the terms."""
    patterns = [re.compile(r"\b" + r"\s".join(term.split()) + r"\b") for term in terms]
    words = " ".join(terms).split()
    matches = (
        path
        for path, text in inputs.notes.items()
        if all(word in text for word in words) and all(it.search(text) for it in patterns)
    )
    count = len(list(zip(range(RESULTS), matches, strict=False)))
    best = {path for path in found[:count] if all(it.search(inputs.notes[path]) for it in patterns)}
    expect(len(best), count)


def _word_pairs(inputs: Inputs, start: int, end: int) -> list[list[str]]:
    """Choose pairs of words by their ranks of frequency."""
    rng = inputs.random(f"words {start}")
    return [rng.sample(WORDS[start:end], 2) for _ in range(QUERIES)]


def index(trial: Trial) -> None:
    terms = _word_pairs(trial.inputs, 20, 500)[0]
    [found] = trial.step(trial.shared(stored_notes), "first_search", [" ".join(terms)], "all")
    _expect_all_terms(trial.inputs, found, terms)


def words(trial: Trial) -> None:
    pairs = _word_pairs(trial.inputs, 20, 500)
    results = trial.step(trial.shared(_indexed_notes), "search", [*map(" ".join, pairs)], "all")
    for found, terms in zip(results, pairs, strict=True):
        _expect_all_terms(trial.inputs, found, terms)


def phrase(trial: Trial) -> None:
    phrases = [" ".join(pair) for pair in _word_pairs(trial.inputs, 0, 10)]
    queries = [f'"{it}"' for it in phrases]
    results = trial.step(trial.shared(_indexed_notes), "search", queries, "all")
    for found, term in zip(results, phrases, strict=True):
        _expect_all_terms(trial.inputs, found, [term])


def question(trial: Trial) -> None:
    """Ask with a note's four rarest words, and four frequent ones."""
    rng, ranks = trial.inputs.random("questions"), {word: rank for rank, word in enumerate(WORDS)}
    notes = trial.inputs.sample("questions", QUERIES)
    known = (ranks.keys() & text.split() for text in notes.values())
    rarest = (sorted(words, key=ranks.__getitem__)[-4:] for words in known)
    questions = [" ".join(words + rng.sample(WORDS[:200], 4)) for words in rarest]
    results = trial.step(trial.shared(_indexed_notes), "search", questions, "any")
    expect([path for path, found in zip(notes, results, strict=True) if path not in found], [])


def grep(trial: Trial) -> None:
    found = trial.step(trial.shared(_indexed_notes), "grep", r"^- \[ \] \w+")
    expect_items(found, [path for path, text in trial.inputs.notes.items() if OPEN_TASK in text])


def _notes_and_log(trial: Trial) -> Store:
    notes = trial.inputs.sample("beside the log", trial.inputs.tenth)
    store = trial.new_store({**notes, "found.md": NEEDLE, LOG: trial.inputs.long_text("log")})
    _warm_up(trial, store)
    return store


def append_and_search(trial: Trial) -> None:
    store, marker = trial.shared(_notes_and_log), f"last{trial.client}"
    lines = [*trial.inputs.lines(f"log {trial.client}", QUERIES - 1), f"{marker}\n"]
    expect(trial.step(store, "append_and_search", LOG, lines, NEEDLE), [["found.md"]] * QUERIES)
    expect(replace(trial).step(store, "search", [marker], "all"), [[LOG]])


def _link(path: str) -> str:
    return f"[[{Path(path).stem}]]"


def _linked_notes(trial: Trial) -> dict[str, list[str]]:
    """Choose notes that have backlinks, and return these too."""
    linked = {}
    for path in trial.inputs.sample("linked", 3 * QUERIES):
        link = _link(path)
        if sources := [it for it, text in trial.inputs.notes.items() if link in text]:
            linked[path] = sources
    return dict(list(linked.items())[:QUERIES])


def backlinks(trial: Trial) -> None:
    linked = trial.shared(_linked_notes)
    results = trial.step(trial.shared(_indexed_notes), "backlinks", [*linked])
    for found, (path, sources) in zip(results, linked.items(), strict=True):
        # Only ripgrep reports a note's link to itself.
        expect({*found, path}, {*sources, path})


def rename(trial: Trial) -> None:
    store, linked = trial.shared(_indexed_notes), trial.shared(_linked_notes)
    names = {path: path.replace("/note", "/renamed") for path in linked}
    trial.step(store, "rename", [*names.items()])
    texts = {names.get(it, it): trial.inputs.notes[it] for paths in linked.values() for it in paths}
    for old, new in names.items():
        texts = {path: text.replace(_link(old), _link(new)) for path, text in texts.items()}
    expect_texts(store, texts)
    replace(trial).step(store, "rename", [(new, old) for old, new in names.items()])
