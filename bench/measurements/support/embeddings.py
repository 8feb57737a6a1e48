"""An endpoint for embeddings on loopback, with a real model or a cheap one."""

import functools
import importlib
import json
import sqlite3
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock, Thread
from typing import Any

from .client import Tenant
from .cluster import Ranch
from .common import wait_until

# Returns the vectors of texts, each as JSON.
Model = Callable[[list[str]], list[str]]


def real_model(name: str, cache: str) -> Model:
    """Load a model of sentence-transformers. Its vectors are kept in the SQLite file `cache`."""

    @functools.cache
    def model() -> Any:
        """Load the model when a vector is missing. Only this measurement needs the package."""
        return importlib.import_module("sentence_transformers").SentenceTransformer(name).float()

    database, lock = sqlite3.connect(cache, check_same_thread=False), Lock()
    columns = "model TEXT, text TEXT, vector BLOB, PRIMARY KEY (model, text)"
    database.execute(f"CREATE TABLE IF NOT EXISTS vectors ({columns})")

    def known(text: str) -> bytes:
        select = "SELECT vector FROM vectors WHERE model = ? AND text = ?"
        return bytes(*database.execute(select, (name, text)).fetchone() or ())

    def embed(texts: list[str]) -> list[str]:
        with lock, database:
            if new := list({text for text in texts if not known(text)}):
                for text, vector in zip(new, model().encode(new, batch_size=8), strict=True):
                    row = name, text, vector.astype("<f4").tobytes()
                    database.execute("INSERT INTO vectors VALUES (?, ?, ?)", row)
            vectors = [known(text) for text in texts]
        return [json.dumps(struct.unpack(f"<{len(one) // 4}f", one)) for one in vectors]

    return embed


@contextmanager
def serve(model: Model) -> Iterator[str]:
    """Run an endpoint, and yield the section of ranch.toml for it."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            texts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"]
            items = (f'{{"index":{i},"embedding":{one}}}' for i, one in enumerate(model(texts)))
            body = f'{{"data":[{",".join(items)}]}}'.encode()
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"[embeddings]\nurl = 'http://127.0.0.1:{server.server_port}'\nmodel = 'm'\n"
        finally:
            server.shutdown()


def enable(ranch: Ranch, tenant: str) -> None:
    """Let a tenant search by meaning."""
    ranch.run(f"tenant set {tenant} --embeddings on")


def wait_for_vectors(tenant: Tenant) -> float:
    """Wait until all scrolls are embedded, and return the seconds that this took."""

    def is_complete() -> bool:
        meaning = tenant.call("search?match=any&limit=1&q=test").get("meaning")
        return bool(meaning and meaning["used"] and not meaning["pending"])

    return wait_until(is_complete, pause_s=1, limit_s=3_600)
