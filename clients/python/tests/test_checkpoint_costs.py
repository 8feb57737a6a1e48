"""What `RanchSaver` transfers, and that its differences and its cache change no result."""

from __future__ import annotations

import hashlib
import json
import os
import random
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from chats import CHANNELS, THREAD, chat, cost_of, question, talk, text_of
from langchain_core.messages import AIMessage, RemoveMessage
from langgraph.checkpoint.base import TranscriptConflictError, empty_checkpoint
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.serde.encrypted import EncryptedSerializer
from langgraph.checkpoint.serde.types import _TranscriptEntry, _TranscriptRef, _TranscriptWrite

from ranch_client import Ranch, RanchError, Rule, Write
from ranch_client._splices import difference, replay
from ranch_client.langgraph import RanchSaver

if TYPE_CHECKING:
    from langgraph.checkpoint.base import BaseCheckpointSaver


class Cipher:
    """Hides bytes, differently each time."""

    def encrypt(self, plaintext: bytes) -> tuple[str, bytes]:
        nonce = os.urandom(8)
        return "test", nonce + self.decrypt("test", nonce + plaintext)

    def decrypt(self, ciphername: str, ciphertext: bytes) -> bytes:
        nonce, data = ciphertext[:8], ciphertext[8:]
        stream = hashlib.shake_128(ciphername.encode() + nonce).digest(len(data))
        return bytes(one ^ other for one, other in zip(data, stream, strict=True))


@pytest.mark.parametrize("channel", CHANNELS)
@pytest.mark.parametrize("serde", [None, EncryptedSerializer(Cipher())], ids=["plain", "encrypted"])
def test_a_late_turn_costs_as_much_as_an_early_one(ranch: Ranch, channel: str, serde: Any) -> None:
    graph = chat(channel, RanchSaver(ranch, serde=serde))
    # Each range has one snapshot of the delta channel.
    _, early, _, late = (
        cost_of(partial(talk, graph, turns))
        for turns in (range(6), range(6, 11), range(11, 36), range(36, 41))
    )
    assert late.requests <= early.requests
    assert late.sent <= 1.1 * early.sent
    assert late.received <= 1.1 * early.received

    # Another process has to read the messages, but writes only its own.
    other = chat(channel, RanchSaver(ranch, serde=serde))
    first = cost_of(lambda: talk(other, range(41, 42)))
    assert first.requests <= late.requests / 5 + 4
    assert first.sent <= 1.3 * late.sent / 5
    # The first process catches up.
    assert cost_of(lambda: talk(graph, range(42, 43))).received <= late.received
    assert graph.get_state(THREAD).values == talk(chat(channel, InMemorySaver()), range(43))


@pytest.mark.parametrize("channel", CHANNELS)
def test_the_history_takes_a_few_requests_for_each_page(ranch: Ranch, channel: str) -> None:
    reference = chat(channel, InMemorySaver())
    for graph in (reference, chat(channel, RanchSaver(ranch))):
        talk(graph, range(40))
    states: list[Any] = []
    graph = chat(channel, RanchSaver(ranch))
    assert cost_of(lambda: states.extend(graph.get_state_history(THREAD))).requests <= 12
    assert len(states) == 120
    expected = reference.get_state_history(THREAD)
    assert [(one.values, one.next) for one in states] == [
        (one.values, one.next) for one in expected
    ]


def put(saver: Any, config: Any, checkpoint_id: str, **values: Any) -> Any:
    checkpoint = empty_checkpoint()
    versions: Any = dict.fromkeys(values, checkpoint_id)
    checkpoint.update({"id": checkpoint_id, "channel_values": values, "channel_versions": versions})
    return saver.put(config, checkpoint, {}, versions)


@pytest.mark.parametrize("namespaces", [1, 30])
def test_lists_have_the_tasks_and_values_of_any_ids(ranch: Ranch, namespaces: int) -> None:
    ids = ["0", "07", "a", "a b", "a/b", "é", "4294967296", *map(str, range(1, 24))]
    saver, tasks = RanchSaver(ranch), ["1", "10", "2", "a", "b"]
    for index, name in enumerate(ids):
        config = {"configurable": {"thread_id": "t", "checkpoint_ns": f"n{index % namespaces}"}}
        stored = put(saver, config, name, large=text_of(name) * 5)
        for task in tasks:
            saver.put_writes(stored, [("c", name)], task)
    found: list[Any] = []
    assert cost_of(lambda: found.extend(RanchSaver(ranch).list(None))).requests <= 6
    assert [(one.checkpoint["channel_values"], one.pending_writes) for one in found] == [
        ({"large": text_of(name) * 5}, [(task, "c", name) for task in tasks])
        for name in sorted(ids, reverse=True)
    ]


@pytest.mark.parametrize("channel", CHANNELS)
@pytest.mark.parametrize("seed", [1])
def test_savers_that_take_turns_behave_like_one_in_memory(
    ranch: Ranch, channel: str, seed: int
) -> None:
    def run(graphs: list[Any]) -> list[object]:
        choice, results = random.Random(seed), []  # noqa: S311 (repeatable)
        for turn in range(30):
            graph = graphs[choice.randrange(3)]
            states = [one for one in graph.get_state_history(THREAD, limit=9) if not one.next]
            messages = graph.get_state(THREAD).values.get("messages")
            action = choice.randrange(10) if messages else -1
            if action == 0:
                graph.invoke(question(turn), choice.choice(states).config)
            elif action == 1:
                edited = AIMessage(f"edit {turn}", id=choice.choice(messages).id)
                graph.update_state(THREAD, {"messages": [edited]}, as_node="reply")
            elif action == 2:
                removed = RemoveMessage(choice.choice(messages).id)
                graph.update_state(THREAD, {"messages": [removed]}, as_node="reply")
            elif action == 3 and turn % 3 == 0:
                graph.checkpointer.delete_thread("chat")
            else:
                graph.invoke(question(turn), THREAD, durability="exit" if action == 4 else "async")
            results.append(graphs[choice.randrange(3)].get_state(THREAD).values)
        return [*results, *(one.values for one in graphs[0].get_state_history(THREAD))]

    savers = [RanchSaver(ranch), RanchSaver(ranch), RanchSaver(ranch, cache_bytes=0)]
    expected = run([chat(channel, InMemorySaver())] * 3)
    assert run([chat(channel, saver) for saver in savers]) == expected
    savers[0].delete_thread("chat")
    assert not list(ranch.list())


@pytest.mark.parametrize("channel", CHANNELS)
def test_a_cache_does_not_survive_a_restore(ranch: Ranch, channel: str) -> None:
    graph, other = (chat(channel, RanchSaver(ranch)) for _ in range(2))
    talk(graph, range(6))
    revision = ranch.write("mark", "six turns")
    talk(graph, range(100, 106))
    ranch.restore_all("checkpoints/", revision)
    talk(other, range(6, 14))
    assert talk(graph, range(14, 16)) == talk(chat(channel, InMemorySaver()), range(16))


@pytest.mark.anyio
@pytest.mark.parametrize("channel", CHANNELS)
async def test_asynchronous_graphs_with_a_scoped_key(phext: str, channel: str) -> None:
    with Ranch(key=os.environ["RANCH_ADMIN_KEY"]) as admin:
        key = admin.add_key("demo", scope=[Rule("checkpoints/chat/")])
        with Ranch(key=key.secret, phext=phext) as ranch:
            for turn in range(7):
                state = await chat(channel, RanchSaver(ranch)).ainvoke(question(turn), THREAD)
        admin.revoke_key("demo", key.id)
    assert state == talk(chat(channel, InMemorySaver()), range(7))


def test_a_value_does_not_continue_a_deleted_log(ranch: Ranch) -> None:
    saver, text = RanchSaver(ranch), text_of("a") * 9
    first = put(saver, THREAD, "a", text=text)
    RanchSaver(ranch).delete_thread("chat")
    put(saver, first, "b", text=f"{text}!")
    checkpoint = RanchSaver(ranch).get(THREAD)
    assert checkpoint
    assert checkpoint["channel_values"] == {"text": f"{text}!"}
    ranch.delete_all("checkpoints/chat/logs/")
    with pytest.raises(RanchError, match="were deleted"):
        RanchSaver(ranch).get(THREAD)


def test_a_sliding_window_is_read_without_its_past(ranch: Ranch) -> None:
    saver, config = RanchSaver(ranch), THREAD
    items = [text_of(str(number)) * 20 for number in range(100)]
    for start in range(96):
        config = put(saver, config, f"c{start:02}", window=items[start : start + 5])
    assert cost_of(lambda: RanchSaver(ranch).get(THREAD)).received < 250_000
    checkpoint = RanchSaver(ranch).get(THREAD)
    assert checkpoint
    assert checkpoint["channel_values"] == {"window": items[95:]}


def test_logs_are_encrypted(ranch: Ranch) -> None:
    talk(chat("transcript", RanchSaver(ranch, serde=EncryptedSerializer(Cipher()))), range(3))
    scrolls = [json.loads(str(ranch.read(entry.path))) for entry in ranch.list()]
    assert any("splices" in scroll for scroll in scrolls)
    assert all(scroll["type"].endswith("+test") for scroll in scrolls if scroll.get("base64"))


def write(name: str, base: int, *ids: str, parent: str | None = None) -> _TranscriptWrite:
    entries = [
        _TranscriptEntry(seq, one, text_of(one) * 4) for seq, one in enumerate(ids, base + 1)
    ]
    return _TranscriptWrite(name, base, base + len(ids), entries, parent, base if parent else None)


def use_transcripts(saver: BaseCheckpointSaver[str]) -> list[object]:
    cases: list[tuple[str, str, Any]] = [
        ("", "a", write("t", 0, "m1", "m2")),
        ("a", "b", write("t", 2, "m3")),
        ("a", "b", write("t", 2, "m3")),
        ("a", "b", write("t", 2, "other")),
        ("a", "b", write("t", 2, "m3", "m4")),
        ("a", "c", write("t", 2, "second run")),
        ("a", "c", write("u", 2, "second run", parent="t")),
        ("a", "d", write("v", 3, "m4", parent="t")),
        ("b", "d", write("v", 1, parent="t")),
        ("b", "e", write("w", 1, "m2", parent="missing")),
        ("b", "e", write("w", 1, "m2")),
        ("b", "e", write("t", 2, "m3")),
        ("b", "e", write("u", 3, "m4")),
        ("b", "e", write("t", 3, "")),
        ("b", "e", write("t", 3, "m4")._replace(head=5)),
        ("b", "e", write("t", 3, "m4")._replace(fork_seq=3)),
        ("b", "e", _TranscriptRef("t", 3)),
        ("e", "f", write("t", 3, "m4")),
    ]
    results: list[object] = []

    def attempt(call: Any, *arguments: Any, **options: Any) -> None:
        try:
            results.append(call(*arguments, **options))
        except (TranscriptConflictError, ValueError) as error:
            results.append(type(error))

    for parent, name, value in cases:
        config = {"configurable": {**THREAD["configurable"], "checkpoint_id": parent or None}}
        attempt(put, saver, config, name, messages=value)
    for ref in [("t", 0), ("t", 2), ("t", 4), ("t", 5), ("u", 3), ("v", 1), ("w", 1)]:
        attempt(saver.get_transcript, config=THREAD, ref=_TranscriptRef(*ref))
    return [*results, *(one.checkpoint["channel_values"] for one in saver.list(THREAD))]


def test_transcripts_have_the_rules_of_the_saver_in_memory(ranch: Ranch) -> None:
    expected = use_transcripts(InMemorySaver())
    assert {TranscriptConflictError, ValueError} <= {
        one for one in expected if isinstance(one, type)
    }
    assert use_transcripts(RanchSaver(ranch)) == expected


@pytest.mark.parametrize("channel", ["list", "delta"])
def test_threads_of_release_0_3_0_continue(ranch: Ranch, channel: str) -> None:
    # The client of that release has stored `talk(chat(channel, saver), range(6))`.
    file = Path(__file__).with_name("threads-0.3.0.json")
    scrolls = json.loads(file.read_text(encoding="utf-8"))[channel]
    ranch.batch(Write(path, text) for path, text in scrolls.items())
    graph, reference = chat(channel, RanchSaver(ranch)), chat(channel, InMemorySaver())
    talk(reference, range(6))
    assert talk(graph, range(6, 12)) == talk(reference, range(6, 12))
    histories = (
        [state.values for state in one.get_state_history(THREAD)]
        for one in (chat(channel, RanchSaver(ranch)), reference)
    )
    assert next(histories) == next(histories)


@pytest.mark.parametrize("alphabet", [b"a", b"ab", bytes(range(256))], ids=len)
def test_differences_reproduce_the_bytes(alphabet: bytes) -> None:
    choice = random.Random(1)  # noqa: S311 (repeatable)
    for _ in range(300):
        old = new = bytes(choice.choices(alphabet, k=choice.choice([0, 1, 200, 20_000])))
        edits = [(choice.choice([0, 3, 500]), choice.choice([0, 3, 500])) for _ in range(3)]
        for removed, added in edits:
            start = choice.choice([0, len(new), choice.randint(0, len(new))])
            new = new[:start] + bytes(choice.choices(alphabet, k=added)) + new[start + removed :]
        splices = difference(old, new)
        assert replay([[(0, 0, old)], splices]) == new
        # Short runs between two edits may count as changed.
        limit = 3 * sum(added for _, added in edits) + 1000
        assert sum(len(inserted) for _, _, inserted in splices) <= limit
