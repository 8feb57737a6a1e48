"""gRPC and protobuf as bytes.

A library would hide the socket, whose timestamps are measured, and add its CPU time to the peer's.
"""

import socket
from collections.abc import Iterator, Mapping
from typing import Any

from .client import connect

DATA, HEADERS, RESET, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = b"\0\x04"
# HTTP/2's defaults, and the heads of a frame and a message.
WINDOW_BYTES, FRAME_BYTES, FRAME_HEAD_BYTES, MESSAGE_HEAD_BYTES = 65_535, 16_384, 9, 5
# In a varint's byte, the bit that announces another byte.
MORE = 0x80


def _varint(number: int) -> bytes:
    if number < MORE:
        return bytes([number])
    return bytes([number % MORE | MORE]) + _varint(number // MORE)


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    if data[at] < MORE:
        return data[at], at + 1
    rest, end = _read_varint(data, at + 1)
    return data[at] - MORE + rest * MORE, end


def encode(fields: Mapping[int, bytes | int]) -> bytes:
    """Encode a message. To repeat a field, concatenate several messages."""
    return b"".join(
        _varint(number << 3) + _varint(value)
        if isinstance(value, int)
        else _varint(number << 3 | 2) + _varint(len(value)) + value
        for number, value in fields.items()
    )


def decode(message: bytes) -> Iterator[tuple[int, Any]]:
    """Decode a message whose fields are varints or bytes."""
    at = 0
    while at < len(message):
        tag, at = _read_varint(message, at)
        value, at = _read_varint(message, at)
        yield tag >> 3, message[at : at + value] if tag & 2 else value
        at += value if tag & 2 else 0


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    head = len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big")
    return head + payload


def _headers(stream: int, method: bytes) -> bytes:
    headers = {
        b":method": b"POST",
        b":scheme": b"http",
        b":path": b"/" + method,
        b":authority": b"localhost",
        b"content-type": b"application/grpc",
    }
    block = b"".join(b"\0%c%b%c%b" % (len(a), a, len(b), b) for a, b in headers.items())
    return _frame(HEADERS, END_HEADERS, stream, block)


def _body(message: bytes) -> bytes:
    return len(message).to_bytes(MESSAGE_HEAD_BYTES, "big") + message


def encode_call(stream: int, method: bytes, message: bytes, flags: int) -> bytes:
    """Encode a call that fits into one frame."""
    return _headers(stream, method) + _frame(DATA, flags, stream, _body(message))


def has_message(frames: bytes) -> bool:
    """Tell whether received frames include a message."""
    while frames and frames[3] != DATA:
        frames = frames[FRAME_HEAD_BYTES + int.from_bytes(frames[:3], "big") :]
    return bool(frames)


def connect_grpc(port: int) -> socket.socket:
    """Open an HTTP/2 connection that can receive 1 GiB without a window update."""
    connection, window = connect(port), (1 << 30).to_bytes(4, "big")
    settings = _frame(SETTINGS, 0, 0, INITIAL_WINDOW_SIZE + window)
    connection.sendall(
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + settings + _frame(WINDOW_UPDATE, 0, 0, window)
    )
    connection.recv(4096)
    connection.sendall(_frame(SETTINGS, ACK, 0, b""))
    return connection


class Channel:
    """A connection for one call at a time, of any size."""

    def __init__(self, port: int) -> None:
        self._socket = connect_grpc(port)
        self._input = self._socket.makefile("rb", 1 << 16)
        self._stream, self._received = -1, bytearray()
        self._initial_window = self._window = self._stream_window = WINDOW_BYTES

    def _read_frame(self) -> None:
        if not (head := self._input.read(FRAME_HEAD_BYTES)):
            raise ConnectionError("the gRPC server has closed the connection")
        kind, flags, stream = head[3], head[4], int.from_bytes(head[5:], "big")
        payload = self._input.read(int.from_bytes(head[:3], "big"))
        if stream not in {0, self._stream}:
            return
        if kind == DATA:
            self._received += payload
        elif kind == RESET or (kind == HEADERS and flags & END_STREAM):
            raise RuntimeError(f"a gRPC call has ended without an answer: {payload!r}")
        elif kind == WINDOW_UPDATE:
            self._stream_window += int.from_bytes(payload, "big") if stream else 0
            self._window += 0 if stream else int.from_bytes(payload, "big")
        elif kind in {SETTINGS, PING} and not flags & ACK:
            if kind == SETTINGS and payload.startswith(INITIAL_WINDOW_SIZE):
                window = int.from_bytes(payload[2:6], "big")
                self._stream_window += window - self._initial_window
                self._initial_window = window
            self._socket.sendall(_frame(kind, ACK, 0, payload if kind == PING else b""))

    def call(self, method: bytes, message: bytes, *, is_stream: bool = False) -> bytes:
        """Start a call, and return its first answer."""
        self._stream, self._stream_window = self._stream + 2, self._initial_window
        frames, body = _headers(self._stream, method), _body(message)
        while body:
            size = min(len(body), FRAME_BYTES, self._window, self._stream_window)
            if not size:
                self._read_frame()
                continue
            flags = END_STREAM if size == len(body) and not is_stream else 0
            self._socket.sendall(frames + _frame(DATA, flags, self._stream, body[:size]))
            frames, body = b"", body[size:]
            self._window -= size
            self._stream_window -= size
        return self.receive()

    def receive(self) -> bytes:
        """Return the current call's next answer."""
        head = MESSAGE_HEAD_BYTES
        while len(self._received) < (end := head + int.from_bytes(self._received[:head], "big")):
            self._read_frame()
        message = bytes(memoryview(self._received)[head:end])
        del self._received[:end]
        return message
