"""A client that openapi-python-client generates from the server's OpenAPI description."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import uuid
from importlib import import_module
from typing import TYPE_CHECKING, Any

import httpx
import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Generate the package `generated`, and make it importable."""
    folder = tmp_path_factory.mktemp("openapi")
    headers = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}"}
    description = httpx.get(f"{os.environ['RANCH_URL']}/api/v2/openapi.json", headers=headers)
    (folder / "openapi.json").write_bytes(description.content)
    (folder / "config.json").write_text(json.dumps({"post_hooks": []}))
    options = ["--path=openapi.json", "--config=config.json", "--output-path=generated"]
    command = [os.environ["OPENAPI_PYTHON_CLIENT"], "generate", "--meta=none", *options]
    subprocess.run(command, cwd=folder, check=True)  # noqa: S603 (a pinned tool)
    sys.path.append(str(folder))
    yield folder / "generated"
    sys.path.remove(str(folder))


def call(operation: str, *path: str, key: str = "RANCH_KEY", **arguments: Any) -> Any:
    """Call an operation, and return its parsed response."""
    generated = import_module("generated")
    with generated.AuthenticatedClient(os.environ["RANCH_URL"], os.environ[key]) as client:
        module = import_module(f"generated.api.default.{operation}")
        response = module.sync_detailed(*path, client=client, **arguments)
    assert response.status_code < 300, response.content
    return response.parsed


def test_every_operation_is_generated(package: Path, paths: dict[str, Any]) -> None:
    described = [operation["operationId"] for item in paths.values() for operation in item.values()]
    modules = [file.stem for file in package.glob("api/*/[a-z]*.py")]
    assert sorted(name.replace("_", "") for name in modules) == sorted(
        name.replace("_", "") for name in described
    )


@pytest.mark.usefixtures("package")
def test_scrolls_are_written_and_read(phext: str) -> None:
    def body(text: str) -> Any:
        return import_module("generated.types").File(io.BytesIO(text.encode()))

    path = "notes/tödo list"
    assert call("put_write_c", path, p=phext, body=body("hay")) == "Updated 3 bytes"
    assert call("post_insert", p=phext, c=path, body=body(" 🌾")) == "Inserted 5 bytes"
    assert call("get_read_c", path, p=phext) == "hay 🌾"
    assert [hit.coordinate for hit in call("get_search", p=phext, q="hay").results] == [path]
    assert [it.coordinate for it in call("get_list", p=phext).results] == [path]
    assert phext in [it.p for it in call("get_phexts").results]
    assert call("delete_delete_c", path, p=phext) == "Removed 8 bytes"


@pytest.mark.usefixtures("package")
def test_keys_of_every_role_are_created_and_listed() -> None:
    models, tenant = import_module("generated.models"), f"python-{uuid.uuid4()}"
    admin = "RANCH_ADMIN_KEY"
    new = models.PostAdminTenantsAddBody.from_dict({"tenant_id": tenant})
    call("post_admin_tenants_add", key=admin, body=new)
    for role in ("ro", "metrics"):
        new = models.PostAdminTenantsIdKeysBody.from_dict({"role": role})
        call("post_admin_tenants_id_keys", tenant, key=admin, body=new)
    keys = call("get_admin_tenants_id_keys", tenant, key=admin).keys
    assert {key.role.value for key in keys} == {"rw", "ro", "metrics"}
