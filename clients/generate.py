"""Write the types of the server's JSON for both clients, from the OpenAPI document of a ranch.

`$RANCH_URL` and `$RANCH_KEY` say which ranch. With `--check`, only compare.
"""

# ruff: noqa: INP001 (a script)

from __future__ import annotations

import json
import os
import sys
from keyword import iskeyword
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

ENDPOINTS = ("batch", "history/{c}", "list", "phexts", "search", "watch")
CLIENTS = Path(__file__).parent
PYTHON = CLIENTS / "python/src/ranch_client/_schema.py"
TYPESCRIPT = CLIENTS / "typescript/src/schema.ts"

PYTHON_HEAD = '''"""The server's JSON, from its OpenAPI document. Made by clients/generate.py."""

from typing import Literal, TypedDict

from typing_extensions import NotRequired
'''
TYPESCRIPT_HEAD = """// The server's JSON, from its OpenAPI document. Made by clients/generate.py.
"""
SIMPLE = {
    "string": ("str", "string"),
    "integer": ("int", "number"),
    "number": ("float", "number"),
    "boolean": ("bool", "boolean"),
    "null": ("None", "null"),
}

Schema = dict[str, Any]


class Types:
    """The types in both languages, each before those that contain it."""

    def __init__(self) -> None:
        self.python = PYTHON_HEAD
        self.typescript = TYPESCRIPT_HEAD

    def name(self, schema: Schema, name: str, about: str) -> tuple[str, str]:
        """Return the names of a type in Python and TypeScript. Define it if it is an object."""
        kind = schema["type"]
        if isinstance(kind, list):
            names = [SIMPLE[one] for one in kind]
            return " | ".join(name[0] for name in names), " | ".join(name[1] for name in names)
        if "enum" in schema:
            values = [str(value) for value in schema["enum"]]
            python = ", ".join(f'"{value}"' for value in values)
            return f"Literal[{python}]", " | ".join(f"'{value}'" for value in values)
        if kind == "array":
            python, typescript = self.name(schema["items"], name, about)
            return f"list[{python}]", f"{typescript}[]"
        if kind == "object":
            self._define(schema, name, about)
            return name, name
        return SIMPLE[kind]

    def _define(self, schema: Schema, name: str, about: str) -> None:
        members, typescript = {}, ""
        for field, inner in schema["properties"].items():
            article = "One of the" if inner["type"] == "array" else "The"
            inner_about = f"{article} `{field}` of {about[0].lower()}{about[1:]}"
            inner_name = name + field.removesuffix("s").title().replace("_", "")
            types = self.name(inner, inner_name, inner_about)
            is_required = field in schema.get("required", ())
            members[field] = types[0] if is_required else f"NotRequired[{types[0]}]"
            typescript += f"  {field}{'' if is_required else '?'}: {types[1]};\n"
        if any(map(iskeyword, members)):
            # A class cannot have a member such as `from`.
            python = "".join(f'        "{field}": {kind},\n' for field, kind in members.items())
            arguments = f'    "{name}",\n    {{\n{python}    }},\n'
            self.python += f"\n\n# {about}\n{name} = TypedDict(\n{arguments})\n"
        else:
            python = "".join(f"    {field}: {kind}\n" for field, kind in members.items())
            self.python += f'\n\nclass {name}(TypedDict):\n    """{about}"""\n\n{python}'
        self.typescript += f"\n/** {about} */\nexport interface {name} {{\n{typescript}}}\n"


def main() -> None:
    """Write both files, or compare them."""
    url = f"{os.environ['RANCH_URL']}/api/v2/openapi.json"
    headers = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}"}
    with urlopen(Request(url, headers=headers)) as response:  # noqa: S310 (of the caller)
        paths = json.load(response)["paths"]
    types = Types()
    for endpoint in ENDPOINTS:
        methods = paths[f"/api/v2/{endpoint}"]
        operation = methods.get("get") or methods["post"]
        schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
        name = endpoint.partition("/")[0]
        types.name(schema, name.capitalize(), f"The answer of `{name}`.")
    files = {PYTHON: types.python, TYPESCRIPT: types.typescript}
    for file, text in files.items():
        if "--check" not in sys.argv:
            file.write_text(text, encoding="utf-8")
        elif not file.exists() or file.read_text(encoding="utf-8") != text:
            sys.exit(f"{file} is not that of this server: run clients/generate.py and commit it")


if __name__ == "__main__":
    main()
