"""A relay on loopback that counts bytes and can limit their rate, as a slow link does."""

import contextlib
import socket
import threading
import time


class Link:
    """Relays to a port. All connections share the rate of each direction."""

    def __init__(self, port: int, bytes_per_s: float = float("inf")) -> None:
        """Start the relay, which runs until the process ends."""
        self.bytes = 0
        self._port, self._bytes_per_s = port, bytes_per_s
        self._server = socket.create_server(("127.0.0.1", 0))
        self._server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        self.url = f"http://127.0.0.1:{self._server.getsockname()[1]}"
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        directions = [threading.Lock(), threading.Lock()]
        while True:
            ends = self._server.accept()[0], socket.create_connection(("127.0.0.1", self._port))
            for (source, sink), direction in zip([ends, ends[::-1]], directions, strict=True):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                arguments = source, sink, direction
                threading.Thread(target=self._pump, args=arguments, daemon=True).start()

    def _pump(self, source: socket.socket, sink: socket.socket, direction: threading.Lock) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 14):
                with direction:
                    self.bytes += len(data)
                    time.sleep(len(data) / self._bytes_per_s)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
