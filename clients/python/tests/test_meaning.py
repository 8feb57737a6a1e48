"""Search by meaning, in a ranch of its own whose model knows a few words."""

from __future__ import annotations

import json
import os
import random
import re
import subprocess
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread
from typing import TYPE_CHECKING, Any, ClassVar

import chats
import pytest
from langgraph.store.base import PutOp, get_text_at_path
from langgraph.store.memory import InMemoryStore
from ports import reserve_port
from server import Server, json_answer

from ranch_client import Meaning, Passage, Ranch, RanchError, Write
from ranch_client.langgraph import RanchSaver, RanchStore

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

SYNONYMS = {"drink": "tea", "building": "barn"}
WORDS = ["tea", "barn", "hay", "mare", "snow", "cart", "gate", "well", "corn", "goat", "wool"]
TOLERANCE = 0.01
# While these are set, the model fails for all texts, or for those of items.
DOWN, STUCK = Event(), Event()


def embed(texts: Sequence[str]) -> list[list[float]]:
    """Add up a random vector for each known word."""

    def vector(text: str) -> list[float]:
        words = [SYNONYMS.get(word, word) for word in re.findall("[a-z]+", text)]
        chances = [random.Random(word) for word in words if word in WORDS]  # noqa: S311
        return [0.1 + sum(chance.uniform(-1, 1) for chance in chances) for _ in range(64)]

    return [vector(text) for text in texts]


class Model(BaseHTTPRequestHandler):
    """The endpoint of the model."""

    texts: ClassVar[list[str]] = []

    def do_POST(self) -> None:
        texts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"]
        self.texts.extend(texts)
        # A node takes a model that answers its probe, `information`, for one that works.
        is_question = "{" not in texts[0] and "information" not in texts[0]
        fails = DOWN.is_set() or (STUCK.is_set() and not is_question)
        self.send_response_only(503 if fails else 200)
        self.end_headers()
        data = [{"embedding": one} for one in embed(texts)]
        self.wfile.write(json.dumps({"data": data}).encode())


@pytest.fixture
def client(tmp_path: Path) -> Iterator[Ranch]:
    router, node = (f"127.0.0.1:{reserve_port()}" for _ in range(2))
    model = ThreadingHTTPServer(("127.0.0.1", 0), Model)
    Thread(target=model.serve_forever, daemon=True).start()
    (tmp_path / "ranch.toml").write_text(
        f"[cluster]\nshards = 1\nreplicas = 1\n[router]\nlisten = '{router}'\n"
        f"[embeddings]\nurl = 'http://127.0.0.1:{model.server_port}'\nmodel = 'topics'\n"
        f"[[node]]\nid = 1\nname = 'one'\naddr = '{node}'\ndata_dir = 'data/one'\n"
    )
    binary, env = os.environ["RANCH_BINARY"], {"PATH": os.environ["PATH"]}

    def run(*words: str) -> str:
        return subprocess.check_output([binary, *words], cwd=tmp_path, env=env, text=True)  # noqa: S603

    with (
        model,
        subprocess.Popen([binary, "up"], cwd=tmp_path, env=env, stdout=subprocess.PIPE) as up,  # noqa: S603
    ):
        try:
            assert any(line.startswith(b"Ctrl-C") for line in up.stdout or [])
            key = run("tenant", "add", "will").strip()
            run("tenant", "set", "will", "--embeddings", "on")
            with Ranch(f"http://{router}", key=key) as client:
                yield client
        finally:
            DOWN.clear()
            STUCK.clear()
            up.terminate()
            up.communicate()
            model.shutdown()


def test_the_client_and_the_store_find_by_meaning(client: Ranch) -> None:
    store = RanchStore(client)
    store.put(("will",), "likes", {"text": "Will likes tea."})
    store.put(("will",), "paints", {"text": "Will paints the barn."})
    client.write("note.md", "# Barn\nThe barn is red.")
    states: list[Meaning] = []
    deadline = time.monotonic() + 30
    while states[-1:] != [Meaning(used=True, pending=0)]:
        assert time.monotonic() < deadline, states
        hits = list(client.search("building", match="any", on_meaning=states.append))
        time.sleep(0.05)
    note = next(hit for hit in hits if hit.path == "note.md")
    assert (note.by_meaning, note.passage) == (True, Passage(0, 23, "Barn"))
    assert not list(client.search("building", match="any", meaning=False))
    similar = list(client.search("building", match="any", min_similarity=0.9))
    assert {(hit.path, hit.similarity) for hit in similar} == {
        ("note.md", note.similarity),
        ("langgraph/will/paints", 1),
    }
    assert not list(client.search("snow", match="any", min_similarity=0.9))
    with pytest.raises(RanchError, match="match=any"):
        list(client.search("barn", min_similarity=0.9))
    assert [item.key for item in store.search(("will",), query="a drink")] == ["likes", "paints"]


def test_the_store_finds_new_items_while_the_model_fails(client: Ranch) -> None:
    store = RanchStore(client)

    def found(query: str) -> list[tuple[str, float | None]]:
        return [(item.key, item.score) for item in store.search(("will",), query=query)]

    store.put(("will",), "likes", {"text": "tea"})
    assert found("drink") == [("likes", 1)]
    STUCK.set()
    store.put(("will",), "feeds", {"text": "goat"})
    store.put(("will",), "paints", {"text": "barn"})
    assert [key for key, _ in found("barn")] == ["likes", "paints", "feeds"]
    DOWN.set()
    with pytest.warns(RuntimeWarning, match="only by words"):
        assert found("some tea") == [("likes", None)]


def test_the_store_answers_as_that_of_langgraph(client: Ranch) -> None:
    chance = random.Random(1)  # noqa: S311
    ours, theirs = RanchStore(client), InMemoryStore(index={"dims": 64, "embed": embed})
    namespaces = [("ann",), ("ann", "notes"), ("will",)]
    indexes: list[Any] = [None, None, ["text"], ["text", "kind"], False]

    def put() -> PutOp:
        value = {
            "kind": chance.choice(["event"] * 20 + ["wish"]),
            "number": chance.randrange(10**6),
            "text": " ".join(chance.sample(WORDS, 3)),
        }
        # `InMemoryStore` keeps outdated vectors if the index of an item changes.
        key = chance.randrange(200)
        index = indexes[key % len(indexes)]
        kept = None if chance.random() < 0.1 else value
        return PutOp(chance.choice(namespaces), f"k{key}", kept, index)

    messages = ["{}", "{} at -5 degrees?", 'it says "{}"', "-{}", "{}*", "{} 🐎", "🐎"]
    filters: list[Any] = [None, {"kind": "wish"}, {"number": {"$gt": 950_000}}, {"kind": "none"}]
    for count in (300, 30, 1):
        ops = [put() for _ in range(count)]
        ours.batch(ops)
        # `InMemoryStore` cannot embed the same text twice in a batch.
        for op in ops:
            theirs.batch([op])
        embedded(client)
        for _ in range(15):
            prefix = chance.choice([(), *namespaces])
            query = chance.choice(messages).format(chance.choice([*WORDS, *SYNONYMS]))
            search: dict[str, Any] = {"query": query, "filter": chance.choice(filters)}
            limit, offset = chance.choice([(1, 0), (10, 0), (10, 3), (20, 95), (500, 0)])
            everything = theirs.search(prefix, **search, limit=1000)
            found = ours.search(prefix, **search, limit=limit, offset=offset)
            # Vectors are stored with one byte for each dimension, so close items may swap.
            scores = [item.score for item in everything[offset : offset + limit]]
            assert [item.score for item in found] == pytest.approx(scores, abs=TOLERANCE), search
            expected = {(item.namespace, item.key): item for item in everything}
            for item in found:
                same = expected.pop((item.namespace, item.key))
                assert item.value == same.value
                assert item.score == pytest.approx(same.score, abs=TOLERANCE)


def embedded(client: Ranch) -> set[str]:
    """Wait for all vectors, and return the texts that the model has got since the last call."""
    states: list[Meaning] = []
    deadline = time.monotonic() + 30
    while states[-1:] != [Meaning(used=True, pending=0)]:
        assert time.monotonic() < deadline, states
        next(client.search("building", match="any", on_meaning=states.append), None)
        time.sleep(0.05)
    texts = {*Model.texts} - {"building"}
    Model.texts.clear()
    return texts


def test_the_model_gets_what_langgraph_would_embed(client: Ranch) -> None:
    embedded(client)
    paths = ["text", "a/b~", "owner.name", "notes[*].body", "notes[-1]", "notes[7]", "notes.*.pin"]
    paths += ["{text,owner.name,notes[0]}", "owner", "owner.*", "nothing", "missing.x", "text[0]"]
    store, expected = RanchStore(client, index={"fields": ["text"]}), set[str]()
    for number, index in enumerate([*([path] for path in paths), paths[:3], ["$"], None]):
        value: dict[str, Any] = {
            "text": f'Ann says "hay"\n\t\\ für {number}',
            "a/b~": f"odd {number}",
            "owner": {"pin": 1000 + number, "name": f"Ann {number}"},
            "notes": [{"body": f"note {number} {n}", "pin": f"pin {number} {n}"} for n in (0, 1)],
            "nothing": None,
        }
        store.put(("ann",), str(number), value, index=index)
        expected |= {text for path in index or ["text"] for text in get_text_at_path(value, path)}
        item = store.get(("ann",), str(number))
        assert item
        assert item.value == value
    store.put(("ann",), "login", {"text": "stable-door"}, index=False)
    assert embedded(client) == expected

    client.move("langgraph/ann/login", "moved")
    client.copy("moved", "copy")
    client.restore("langgraph/ann/login", client.write("last", "tea") - 4)
    assert embedded(client) == {"tea"}
    with pytest.raises(TypeError, match="list of paths"):
        store.put(("ann",), "typo", {"text": "tea"}, index="text")  # type: ignore[arg-type]


def test_checkpoints_never_reach_the_model(client: Ranch) -> None:
    embedded(client)
    for channel in chats.CHANNELS:
        chats.talk(chats.chat(channel, RanchSaver(client, folder=channel)), range(3))
    released = Path(__file__).with_name("threads-0.3.0.json").read_text(encoding="utf-8")
    for scrolls in json.loads(released).values():
        client.batch(Write(path, text) for path, text in scrolls.items())
    client.write("large", json.dumps({"type": "msgpack", "base64": "QUJD" * (5 << 18)}))
    client.write("note", "tea")
    assert embedded(client) == {"tea"}


def test_a_cluster_that_would_ignore_the_index_gets_no_item() -> None:
    unread = json_answer({"type": "urn:ranch:error:no-scroll"}, 404)
    answers = unread, json_answer({"cluster_version": 5})
    with Server(*answers) as server, pytest.raises(RanchError, match="upgrade all nodes"):
        RanchStore(Ranch(server.url, key="key")).put(("ann",), "a", {"pin": 1}, index=False)
