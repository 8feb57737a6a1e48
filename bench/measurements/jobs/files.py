"""The jobs that transfer large files and folders, and those on whole clusters."""

import shutil
import time
from pathlib import Path
from tempfile import mkdtemp

from .inputs import NOTES, Texts, write_files
from .stores import Store, files_in
from .trial import Trial, expect, expect_folder, expect_items, expect_texts, stored_notes

FILE = "ride.bin"
# The age in seconds from which a sync and git trust a file's times.
TRUSTED_AGE_S = 2.5


def _changed(data: bytes, insertion: bytes) -> bytes:
    return data[: len(data) // 2] + insertion + data[len(data) // 2 :]


def edit(trial: Trial) -> None:
    """Replace a word. The commands and rsync get a local file that already has the new one."""
    store, text = trial.new_store(on_disk=True), trial.inputs.long_text("edit").encode()
    store.put_file("book.md", _changed(text, b" before "))
    edited = store.local / "book.md"
    edited.write_bytes(_changed(text, b" afterwards "))
    trial.step(store, "edit", "book.md", " before ", " afterwards ", edited)
    expect(store.get_file("book.md"), edited.read_bytes())


def _upload(trial: Trial, store: Store, data: bytes) -> None:
    file = store.local / FILE
    file.write_bytes(data)
    trial.step(store, "upload", FILE, file)
    expect(store.get_file(FILE), data)
    file.unlink()


def _uploaded(_trial: Trial) -> dict[str, Store]:
    return {}


def upload(trial: Trial) -> None:
    store = trial.shared(_uploaded)[trial.client] = trial.new_store(on_disk=True)
    _upload(trial, store, trial.inputs.file(trial.client))


def upload_changed(trial: Trial) -> None:
    if trial.client not in trial.shared(_uploaded):
        upload(trial)
    data = _changed(trial.inputs.file(trial.client), b"inserted")
    _upload(trial, trial.shared(_uploaded)[trial.client], data)


def _stored_file(trial: Trial) -> tuple[Store, bytes]:
    store, data = trial.new_store(on_disk=True), trial.inputs.file("download")
    store.put_file(FILE, data)
    return store, data


def download(trial: Trial, *, has_older: bool = False) -> None:
    store, data = trial.shared(_stored_file)
    file = store.local / FILE
    if has_older:
        file.write_bytes(_changed(data, b"removed"))
    trial.step(store, "download", FILE, file)
    expect(file.read_bytes(), data)
    file.unlink()


def download_changed(trial: Trial) -> None:
    download(trial, has_older=True)


def _transferred(trial: Trial, step: str, texts: Texts, unsynced: Texts | None = None) -> Store:
    store = trial.new_store()
    write_files(store.local, {**texts, **(unsynced or {})})
    trial.step(store, step, NOTES)
    _expect_synced(store, texts)
    return store


def _expect_synced(store: Store, texts: Texts) -> None:
    expect_items([it for it in store.paths(NOTES) if not it.endswith(".gitignore")], texts)
    expect_texts(store, texts)


def import_folder(trial: Trial) -> Store:
    return _transferred(trial, "import_folder", trial.inputs.notes)


def first_import(trial: Trial) -> None:
    trial.shared(import_folder)


def import_unchanged(trial: Trial) -> None:
    store = trial.shared(import_folder)
    trial.step(store, "import_folder", NOTES)
    expect_folder(store, NOTES, trial.inputs.notes)


def _fetch_folder(trial: Trial, step: str, folder: str) -> None:
    store = trial.shared(stored_notes)
    target = Path(mkdtemp(dir=store.local))
    trial.step(store, step, folder, target)
    texts = {folder + path: (target / path).read_text() for path in files_in(target, "")}
    expect(texts, {it: text for it, text in trial.inputs.notes.items() if it.startswith(folder)})
    shutil.rmtree(target)


def export_folder(trial: Trial) -> None:
    _fetch_folder(trial, "export_folder", NOTES)


def export_subfolder(trial: Trial) -> None:
    _fetch_folder(trial, "export_folder", f"{NOTES}topic0/")


def export(trial: Trial) -> None:
    expect(dict(trial.step(trial.shared(stored_notes), "export", NOTES)), trial.inputs.notes)


def sync_up(trial: Trial) -> None:
    _transferred(trial, "sync", trial.inputs.notes)


def sync_down(trial: Trial) -> None:
    _fetch_folder(trial, "sync_down", NOTES)


def _synced(trial: Trial, texts: Texts, unsynced: Texts | None = None) -> Store:
    """Sync a folder, and again when its files are old enough to be skipped."""
    store = _transferred(trial, "sync", texts, unsynced)
    written = max(it.stat().st_ctime for it in (store.local / NOTES).iterdir() if it.name[0] != ".")
    time.sleep(max(written + TRUSTED_AGE_S - time.time(), 0))
    trial.step(store, "sync_unchanged", NOTES)
    return store


def _synced_notes(trial: Trial) -> Store:
    return _synced(trial, trial.inputs.notes)


def sync_unchanged(trial: Trial) -> None:
    store = trial.shared(_synced_notes)
    trial.step(store, "sync_unchanged", NOTES)
    _expect_synced(store, trial.inputs.notes)


def sync_edit(trial: Trial) -> None:
    store = trial.shared(_synced_notes)
    edited = {path: f"{text}edited\n" for path, text in trial.inputs.sample("saved", 1).items()}
    write_files(store.local, edited)
    trial.step(store, "sync", NOTES)
    expect_texts(store, edited)


def sync_ignored(trial: Trial) -> None:
    notes = dict(list(trial.inputs.notes.items())[:100])
    unsynced = {f"{NOTES}.gitignore": "node_modules/\n"} | {
        f"{NOTES}node_modules/package{number // 50}/file{number}.js": line
        for number, line in enumerate(trial.inputs.lines("ignored", trial.inputs.ignored))
    }
    store = _synced(trial, notes, unsynced)
    trial.step(store, "sync_unchanged", NOTES)
    _expect_synced(store, notes)


def sync_renames(trial: Trial) -> None:
    texts = trial.inputs.sample("renames", trial.inputs.tenth)
    store = _transferred(trial, "sync", texts)
    names = {path: path.replace("/note", "/2026-note") for path in texts}
    for old, new in names.items():
        (store.local / old).rename(store.local / new)
    trial.step(store, "sync", NOTES)
    _expect_synced(store, {names[path]: text for path, text in texts.items()})


def sync_equal(trial: Trial) -> None:
    """Copy a folder whose files have the same name and text, and delete the original."""
    [text] = trial.inputs.lines("equal", 1)
    old, new = (
        {
            f"{NOTES}{folder}/project{number}/LICENSE.md": text
            for number in range(trial.inputs.tenth)
        }
        for folder in ("current", "archive")
    )
    store = _transferred(trial, "sync", old)
    write_files(store.local, new)
    shutil.rmtree(store.local / NOTES / "current")
    trial.step(store, "sync", NOTES)
    _expect_synced(store, new)


def start(trial: Trial) -> None:
    store = trial.shared(stored_notes)
    store.stop()
    trial.step(store, "start")
    expect_folder(store, NOTES, trial.inputs.notes)


def idle(trial: Trial) -> None:
    store = trial.shared(stored_notes)
    trial.step(store, "idle")
    expect_texts(store, trial.inputs.notes)


def _backed_up(trial: Trial) -> tuple[Store, Path]:
    store = trial.shared(stored_notes)
    trial.step(store, "back_up", store.local / "backup")
    return store, store.local / "backup"


def back_up(trial: Trial) -> None:
    """Take a backup, which the restores check thoroughly."""
    _, backup = trial.shared(_backed_up)
    size = sum(it.stat().st_size for it in (backup, *backup.rglob("*")))
    # Texts do not compress to a tenth.
    expect(size > sum(map(len, trial.inputs.notes.values())) / 10, expected=True)


def restore_in_place(trial: Trial) -> None:
    store, backup = trial.shared(_backed_up)
    texts = trial.inputs.sample("damaged", 1)
    store.put(dict.fromkeys(texts, "damaged"))
    trial.step(store, "restore_in_place", backup)
    expect_texts(store, texts)


def restore(trial: Trial) -> None:
    store, backup = trial.shared(_backed_up)
    restored = trial.step(store, "restore", backup)
    # etcd counts a few keys for itself.
    expect(min(restored, trial.inputs.count), trial.inputs.count)
