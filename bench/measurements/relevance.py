"""Compare the relevance of `match=any` with that of SQLite's FTS5 on public collections.

Each text is a scroll without a title, and each question is sent as it is. FTS5 searches for any
word of a question, with the Porter stemmer and without the stop words of Ranch. Each conversation
of LoCoMo is searched by itself. The figures depend on neither the machine nor the build profile.
docs/reference/performance.md says where to get the files.

With --model, compare the rankings by words (`meaning=false`), by vectors (`order=similarity`), and
by both instead. The model runs behind an endpoint on loopback, and needs
`pip install sentence-transformers`.
"""

import json
import re
import sqlite3
from argparse import ArgumentParser
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from math import log2
from pathlib import Path
from statistics import mean
from typing import Any
from urllib.parse import urlencode

from .support.client import Tenant
from .support.cluster import start_ranch
from .support.common import row, table
from .support.corpus import any_word
from .support.embeddings import Model, enable, real_model, serve, wait_for_vectors

RESULTS = 10
# The parameters of each ranking that --model compares.
RANKINGS = {"words": {"meaning": "false"}, "vectors": {"order": "similarity"}, "both": {}}


@dataclass
class Collection:
    """Texts, and questions with the numbers of their relevant texts."""

    texts: list[str]
    questions: list[tuple[str, set[int]]]


def cranfield(directory: Path) -> Iterator[Collection]:
    """Read abstracts, which begin with their titles. The grades 1 to 4 count as relevant."""

    def read(name: str) -> list[str]:
        records = re.split(r"(?m)^\.I \d+\s*$", (directory / name).read_text())[1:]
        return [record.partition(".W")[2].strip() for record in records]

    relevant = defaultdict(set)
    for line in (directory / "cranqrel").read_text().splitlines():
        question, text, grade = map(int, line.split())
        if grade > 0:
            relevant[question - 1].add(text - 1)
    questions = [(text, relevant[number]) for number, text in enumerate(read("cran.qry"))]
    yield Collection(read("cran.all.1400"), questions)


def locomo(file: Path) -> Iterator[Collection]:
    """Read conversations. Each is a collection, with a text for each turn."""
    for sample in json.loads(file.read_text()):
        sessions = (part for part in sample["conversation"].values() if isinstance(part, list))
        turns = [turn for session in sessions for turn in session]
        numbers = {turn["dia_id"]: number for number, turn in enumerate(turns)}
        questions = [
            (pair["question"], {numbers[turn] for turn in pair["evidence"] if turn in numbers})
            for pair in sample["qa"]
        ]
        texts = [f"{turn['speaker']}: {turn['text']}" for turn in turns]
        yield Collection(texts, [question for question in questions if question[1]])


def wikiqa(files: list[Path]) -> Iterator[Collection]:
    """Read sentences. Each question is asked of the sentences of all articles."""
    numbers: dict[str, int] = {}
    relevant = defaultdict(set)
    for file in files:
        for line in file.read_text().splitlines()[1:]:
            _, question, _, _, _, sentence, label = line.split("\t")
            number = numbers.setdefault(sentence, len(numbers))
            if label == "1":
                relevant[question].add(number)
    yield Collection(list(numbers), list(relevant.items()))


def xquad(file: Path) -> Iterator[Collection]:
    """Read sentences. The one in which a question's answer begins is relevant."""
    collection = Collection([], [])
    for article in json.loads(file.read_text())["data"]:
        for paragraph in article["paragraphs"]:
            for pair in paragraph["qas"]:
                start = pair["answers"][0]["answer_start"]
                before = sum(end <= start for _, end in paragraph["sentence_breaks"])
                collection.questions.append((pair["question"], {len(collection.texts) + before}))
            collection.texts += paragraph["sentences"]
    yield collection


def decoys(file: Path) -> Iterator[Collection]:
    """Read questions, each with a memory that answers it and a decoy that shares a word with it."""
    rows = [line.split("\t") for line in file.read_text().splitlines()[1:]]
    texts = [text for _, answer, decoy in rows for text in (answer, decoy)]
    yield Collection(texts, [(row[0], {2 * number}) for number, row in enumerate(rows)])


def ask_fts5(collection: Collection) -> list[list[int]]:
    """Get the best texts for each question from FTS5."""
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE VIRTUAL TABLE texts USING fts5(text, tokenize = porter)")
        insert = "INSERT INTO texts(rowid, text) VALUES (?, ?)"
        database.executemany(insert, enumerate(collection.texts))
        select = "SELECT rowid FROM texts WHERE texts MATCH ? ORDER BY rank LIMIT ?"
        return [
            [number for (number,) in database.execute(select, (any_word(question), RESULTS))]
            for question, _ in collection.questions
        ]


def store(tenant: Tenant, collection: Collection) -> None:
    """Store the texts in an empty tenant."""
    ops = [
        {"op": "write", "c": f"t{number:05}", "text": text}
        for number, text in enumerate(collection.texts)
        if text
    ]
    tenant.batch(ops, 200)


def ask_ranch(tenant: Tenant, collection: Collection, **options: str) -> list[list[int]]:
    """Get the best texts for each question."""
    rankings = []
    for question, _ in collection.questions:
        query = urlencode({"q": question, "match": "any", "limit": RESULTS, **options})
        page = tenant.call(f"search?{query}")
        if "error" in page.get("meaning", {}):
            raise RuntimeError(page["meaning"]["error"])
        results = page["results"]
        rankings.append([int(result["coordinate"][1:]) for result in results])
    return rankings


def judge(rankings: list[list[int]], answers: list[set[int]]) -> tuple[float, float]:
    """Compute the mean recall and nDCG."""
    recalls, gains = [], []
    for ranking, relevant in zip(rankings, answers, strict=True):
        ranks = [rank for rank, number in enumerate(ranking) if number in relevant]
        ideal = sum(1 / log2(rank + 2) for rank in range(min(len(relevant), RESULTS)))
        recalls.append(len(ranks) / len(relevant))
        gains.append(sum(1 / log2(rank + 2) for rank in ranks) / ideal)
    return mean(recalls), mean(gains)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--cranfield", type=Path, help="folder with cran.qry and the other files")
    parser.add_argument("--locomo", type=Path, help="locomo10.json")
    parser.add_argument("--wikiqa", type=Path, nargs="+", help="files with labels, in TSV")
    parser.add_argument("--xquad", type=Path, help="en.json of XQuAD-R")
    parser.add_argument("--decoys", type=Path, help="bench/measurements/decoys.tsv")
    parser.add_argument("--model", help="model of sentence-transformers on Hugging Face")
    parser.add_argument("--settings", default="", help="further lines of [embeddings]")
    parser.add_argument("--cache", default=":memory:", help="file that keeps the model's vectors")


def compare_with_meaning(
    sources: dict[str, Iterator[Collection]], model: Model, settings: str
) -> None:
    """Ask each question in each ranking."""
    table("", "ranking", "recall@10", "nDCG@10", "relevant text first")
    with serve(model) as section, start_ranch(1, sections=f"{section}{settings}\n") as ranch:
        for name, source in sources.items():
            found: dict[str, list[list[int]]] = defaultdict(list)
            answers = []
            for number, collection in enumerate(source):
                tenant = ranch.add_tenant(f"{name}-{number}")
                store(tenant, collection)
                enable(ranch, f"{name}-{number}")
                wait_for_vectors(tenant)
                for ranking, options in RANKINGS.items():
                    found[ranking] += ask_ranch(tenant, collection, **options)
                answers += [relevant for _, relevant in collection.questions]
            for ranking, results in found.items():
                pairs = zip(results, answers, strict=True)
                first = mean(not relevant.isdisjoint(best[:1]) for best, relevant in pairs)
                row(name, ranking, *(f"{one:.3f}" for one in (*judge(results, answers), first)))


def main(model: str | None, cache: str, settings: str, **paths: Any) -> None:
    """Measure the collections that the arguments name."""
    readers: dict[str, Any] = {
        reader.__name__: reader for reader in (cranfield, locomo, wikiqa, xquad, decoys)
    }
    sources = {name: readers[name](path) for name, path in paths.items() if path}
    if model:
        compare_with_meaning(sources, real_model(model, cache), settings)
        return
    compared = ["recall@10", "FTS5", "ratio", "nDCG@10", "FTS5", "ratio"]
    table("", "documents", "questions", *compared, "no result")
    with start_ranch(nodes=1) as ranch:
        for name, source in sources.items():
            texts, ours, theirs, answers = 0, [], [], []
            for number, collection in enumerate(source):
                tenant = ranch.add_tenant(f"{name}-{number}")
                texts += len(collection.texts)
                store(tenant, collection)
                ours += ask_ranch(tenant, collection)
                theirs += ask_fts5(collection)
                answers += [relevant for _, relevant in collection.questions]
            pairs = zip(judge(ours, answers), judge(theirs, answers), strict=True)
            figures = (figure for one, other in pairs for figure in (one, other, one / other))
            row(name, texts, len(answers), *(f"{one:.3f}" for one in figures), ours.count([]))
