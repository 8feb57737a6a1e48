"""The Python client that OpenAPI Generator makes from the server's description."""

from __future__ import annotations

import os
import subprocess
import sys
import uuid
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

PATH = "notes/tödo list"


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Generate the package from the file `$RANCH_OPENAPI`, and import it."""
    folder = tmp_path_factory.mktemp("generated")
    generator = Path(sys.executable).with_name("openapi-generator-cli")
    options = ["-g", "python", "-i", os.environ["RANCH_OPENAPI"], "-o", str(folder)]
    without_extras = "--global-property=apiDocs=false,apiTests=false,modelDocs=false"
    command = [str(generator), "generate", *options, f"{without_extras},modelTests=false"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)  # noqa: S603 (a pinned tool)
    sys.path.append(str(folder))
    return import_module("openapi_client")


@pytest.fixture
def api(package: Any) -> Iterator[Any]:
    url, key = os.environ["RANCH_URL"], os.environ["RANCH_KEY"]
    with package.ApiClient(package.Configuration(host=url, access_token=key)) as client:
        yield package.DefaultApi(client)


@pytest.fixture
def phext() -> str:
    return f"generated-{uuid.uuid4()}"


@pytest.mark.parametrize("text", ["hay 🌾\n", '{"a": 1}', __file__])
def test_a_string_is_the_text_of_a_scroll(api: Any, phext: str, text: str) -> None:
    assert api.put_write_c(PATH, p=phext, body=text) == f"Updated {len(text.encode())} bytes"
    assert api.post_insert(p=phext, c=PATH, body="!") == "Inserted 1 bytes"
    assert api.get_read_c(PATH, p=phext) == api.get_select(p=phext, c=PATH) == f"{text}!"


def test_a_file_keeps_its_bytes(api: Any, phext: str) -> None:
    api.put_files_c("a.bin", p=phext, body=bytes(range(256)))
    assert api.get_files_c("a.bin", p=phext) == bytes(range(256))


def test_a_batch_is_listed_page_by_page(package: Any, api: Any, phext: str) -> None:
    writes = [{"op": "write", "c": f"notes/{name}", "text": "hay"} for name in "abc"]
    batch = package.PostBatchRequest.from_dict({"ops": [*writes, {"op": "read", "c": "notes/a"}]})
    results = api.post_batch(batch, p=phext).results
    assert ([it.status for it in results], results[-1].text) == ([200] * 4, "hay")
    first = api.get_list(p=phext, limit=2)
    rest = api.get_list_prefix("notes/", p=phext, after=first.next)
    assert [it.coordinate for it in first.results + rest.results] == [it["c"] for it in writes]
    assert rest.next is None
    assert [it.group for it in api.get_list(p=phext, group=3).results] == ["notes/"]
    assert phext in [it.p for it in api.get_phexts().results]


def test_no_json_becomes_a_string(api: Any, phext: str) -> None:
    for path in ("notes/a", "notes/b"):
        api.put_write_c(path, p=phext, body="hay")
    assert api.get_version().version
    assert api.get_toc(p=phext, mode="summary")["scrolls"] == 0
    revision = api.get_history_c("notes/b", p=phext).results[0].revision
    assert api.delete_delete_c("notes/a", p=phext) == "Removed 3 bytes"
    assert api.delete_delete_c("notes/", p=phext, recursive=True)["deleted"] == 1
    assert api.post_restore_c("notes/a", p=phext, at=str(revision)) == "Restored 3 bytes"
    assert api.get_watch(p=phext, wait=0).changes == []


def test_an_error_is_a_problem(package: Any, api: Any, phext: str) -> None:
    with pytest.raises(package.ApiException) as raised:
        api.get_read_c("nothing", p=phext)
    assert raised.value.data["detail"] == "no scroll at nothing"
