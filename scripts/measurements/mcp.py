#!/usr/bin/env python3
"""Compares a write through MCP with a plain one, in turn on one connection to a running ranch.

usage: RANCH_URL=http://127.0.0.1:1337 RANCH_KEY=KEY scripts/measure/mcp.py [WRITES]
"""

import json
import os
import sys
import time
from http import HTTPStatus
from http.client import HTTPConnection
from statistics import median, quantiles
from urllib.parse import urlsplit

TEXT = "x" * 100
HEADERS = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}", "Content-Type": "application/json"}
ARGUMENTS = {"phext": "measure", "coordinate": "mcp", "text": TEXT}
PARAMS = {"name": "write_scroll", "arguments": ARGUMENTS}
CALL = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": PARAMS})
REQUESTS = {"plain": ("/api/v2/write/plain?p=measure", TEXT), "MCP": ("/mcp", CALL)}

writes = int(sys.argv[1]) if len(sys.argv) > 1 else 2000
http = HTTPConnection(urlsplit(os.environ["RANCH_URL"]).netloc)
took: dict[str, list[float]] = {name: [] for name in REQUESTS}
for number in range(writes):
    for name, (path, body) in REQUESTS.items():
        started = time.perf_counter()
        http.request("POST", path, body, HEADERS)
        answer = http.getresponse()
        text = answer.read()
        if answer.status != HTTPStatus.OK or b"error" in text:
            sys.exit(f"{path}: {answer.status} {text.decode()}")
        if number >= writes // 10:
            took[name].append((time.perf_counter() - started) * 1000)
for name, times in took.items():
    print(f"{name:6} p50 {median(times):.3f} ms  p99 {quantiles(times, n=100)[98]:.3f} ms")
print(f"difference at p50: {median(took['MCP']) - median(took['plain']):+.3f} ms")
