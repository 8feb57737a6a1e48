"""The jobs that read, write and watch scrolls, and those on their history."""

from .inputs import NOTES, Texts, moved
from .stores import Store
from .trial import Trial, expect, expect_folder, expect_items, expect_texts, stored_notes

LOG = "logs/today.md"
INBOX, DONE = f"{NOTES}inbox/", f"{NOTES}done/"
EVENTS = RECENT_CALLS = 10


def read(trial: Trial) -> None:
    texts = trial.inputs.sample("read", trial.inputs.calls)
    expect(trial.step(trial.shared(stored_notes), "read", [*texts], None), [*texts.values()])


def read_batches(trial: Trial) -> None:
    paths = sorted(trial.inputs.notes)
    texts = trial.step(trial.shared(stored_notes), "read_batches", NOTES, paths)
    expect(texts, [trial.inputs.notes[path] for path in paths])


def list_all(trial: Trial) -> None:
    expect_items(trial.step(trial.shared(stored_notes), "list_all", NOTES), trial.inputs.notes)


def list_level(trial: Trial) -> None:
    folders = {f"{path.rpartition('/')[0]}/" for path in trial.inputs.notes}
    expect(set(trial.step(trial.shared(stored_notes), "list_level", NOTES)), folders)


def watch(trial: Trial) -> None:
    notes = trial.inputs.notes
    expect_items(trial.step(trial.shared(stored_notes), "watch", len(notes)), notes)


def notify(trial: Trial) -> None:
    """Have watchers wait for each text, which they fail to do after a minute."""
    texts = [line.strip() for line in trial.inputs.lines("events", EVENTS)]
    trial.step(trial.new_store(), "notify", LOG, texts, trial.inputs.tenth)


def write(trial: Trial) -> None:
    store, texts = trial.new_store(), trial.inputs.sample("write", trial.inputs.calls)
    trial.step(store, "write", texts)
    expect_folder(store, NOTES, texts)


def write_batches(trial: Trial) -> None:
    store = trial.new_store()
    trial.step(store, "write_batches", trial.inputs.notes)
    expect_folder(store, NOTES, trial.inputs.notes)


def append(trial: Trial) -> None:
    store, lines = trial.new_store(), trial.inputs.lines("append", trial.inputs.calls)
    trial.step(store, "append", LOG, lines)
    expect("".join(store.get(store.paths("logs/"))), "".join(lines))


def lock(trial: Trial) -> None:
    store = trial.new_store()
    tokens = trial.step(store, "lock", "locks/report", trial.inputs.calls)
    expect((len(tokens), tokens), (trial.inputs.calls, sorted(set(tokens))))
    expect_folder(store, "locks/", {})


def add_keys(trial: Trial) -> None:
    labels = [f"{trial.client}-{number}" for number in range(trial.inputs.calls)]
    expect(set(labels) - set(trial.step(trial.new_store(), "add_keys", labels)), set())


def merge(trial: Trial) -> None:
    """Change the start of each note, while someone else has changed its end."""
    texts = trial.inputs.sample("merge", trial.inputs.calls)
    store = trial.new_store(texts)
    bases = store.revisions([*texts])
    store.put({path: f"{text}theirs\n" for path, text in texts.items()})
    trial.step(store, "merge", {path: f"ours\n{text}" for path, text in texts.items()}, bases)
    expect_texts(store, {path: f"ours\n{text}theirs\n" for path, text in texts.items()})


def _versions(trial: Trial, count: int) -> Store:
    store = trial.new_store(trial.inputs.sample("beside the log", 5))
    lines = trial.inputs.lines("versions", count)
    store.put_versions(LOG, [f"{number} {line}" for number, line in enumerate(lines)])
    return store


def _history(trial: Trial) -> Store:
    return _versions(trial, trial.inputs.versions)


def history(trial: Trial) -> None:
    versions = trial.step(trial.shared(_history), "history", LOG)
    expect((len(versions), len(set(versions))), (trial.inputs.versions,) * 2)


def recent(trial: Trial) -> None:
    store = _versions(trial, trial.inputs.changes)
    expect(trial.step(store, "recent", RECENT_CALLS), [LOG] * RECENT_CALLS)


def _edit(store: Store, texts: Texts) -> None:
    store.put({path: f"{text}edited {path}\n" for path, text in texts.items()})


def _edited_notes(trial: Trial) -> tuple[Store, str, Texts]:
    """Store all notes, and edit a tenth. Return the revision in between, and the old texts."""
    store, texts = trial.new_store(), trial.inputs.sample("edited", trial.inputs.tenth)
    revision = store.put(trial.inputs.notes)
    _edit(store, texts)
    return store, revision, texts


def read_old(trial: Trial) -> None:
    store, revision, texts = trial.shared(_edited_notes)
    paths = list(texts)[: trial.inputs.calls]
    expect(trial.step(store, "read", paths, revision), [texts[path] for path in paths])


def diff(trial: Trial) -> None:
    store, revision, texts = trial.shared(_edited_notes)
    expect_items(trial.step(store, "diff", NOTES, revision), texts)


def patch(trial: Trial) -> None:
    store, revision, texts = trial.shared(_edited_notes)
    lines = trial.step(store, "patch", NOTES, revision).splitlines()
    added = [line for line in lines if line.startswith("+") and not line.startswith("+++")]
    expect_items(added, [f"+edited {path}" for path in texts])


def undo(trial: Trial) -> None:
    store, _, edited = trial.shared(_edited_notes)
    others = [it for it in trial.inputs.notes.items() if it[0] not in edited]
    texts = dict(trial.inputs.random(f"undo {trial.client}").sample(others, trial.inputs.tenth))
    revision = store.put({LOG: trial.client})
    _edit(store.as_agent(trial.client), texts)
    trial.step(store, "undo", NOTES, revision, trial.client)
    expect_texts(store, texts)


def _tidied_notes(trial: Trial) -> tuple[Store, str, Texts]:
    """Let an agent edit and move many short notes. Return the revision before, and the texts."""
    lines = trial.inputs.lines("tidied", trial.inputs.many)
    texts = {f"{INBOX}{number}.md": f"{number} {line}" * 5 for number, line in enumerate(lines)}
    store = trial.new_store()
    revision, agent = store.put(texts), store.as_agent(trial.client)
    _edit(agent, texts)
    agent.move({path: path.replace(INBOX, DONE) for path in texts})
    return store, revision, texts


def undo_moved(trial: Trial) -> None:
    store, revision, texts = _tidied_notes(trial)
    trial.step(store, "undo", NOTES, revision, trial.client)
    expect_folder(store, NOTES, texts)


def erase_moved(trial: Trial) -> None:
    """Erase a folder's history, which includes the versions from before its notes arrived."""
    store, revision, texts = _tidied_notes(trial)
    paths = [min(texts), max(texts)]
    expect([store.has_version(path, revision) for path in paths], [True, True])
    trial.step(store, "erase", DONE)
    expect([store.has_version(path, revision) for path in paths], [False, False])
    expect_items(store.paths(NOTES), [path.replace(INBOX, DONE) for path in texts])


class _Folders:
    """Copies of the notes. Each of the following jobs leaves behind what the next one needs."""

    def __init__(self, trial: Trial) -> None:
        self.store = trial.new_store(trial.inputs.notes)
        self.existing = list[str]()
        # With the revision before the deletion.
        self.deleted = list[tuple[str, str]]()


def copy(trial: Trial) -> None:
    folders, target = trial.shared(_Folders), f"copied-{trial.client}/"
    trial.step(folders.store, "copy", NOTES, target)
    expect_folder(folders.store, target, moved(trial.inputs.notes, target))
    folders.existing.append(target)


def _take_folder(trial: Trial) -> tuple[_Folders, str]:
    folders = trial.shared(_Folders)
    if not folders.existing:
        folders.existing.append(f"written-{trial.client}/")
        folders.store.put(moved(trial.inputs.notes, folders.existing[0]))
    return folders, folders.existing.pop(0)


def move(trial: Trial) -> None:
    (folders, source), target = _take_folder(trial), f"moved-{trial.client}/"
    trial.step(folders.store, "move", source, target)
    expect_folder(folders.store, source, {})
    expect_folder(folders.store, target, moved(trial.inputs.notes, target))
    folders.existing.append(target)


def delete(trial: Trial) -> None:
    folders, folder = _take_folder(trial)
    revision = folders.store.put({LOG: folder})
    trial.step(folders.store, "delete_all", folder)
    expect_folder(folders.store, folder, {})
    folders.deleted.append((folder, revision))


def revert(trial: Trial) -> None:
    folders = trial.shared(_Folders)
    if not folders.deleted:
        delete(trial)
    folder, revision = folders.deleted.pop(0)
    trial.step(folders.store, "restore_all", folder, revision)
    expect_folder(folders.store, folder, moved(trial.inputs.notes, folder))
