"""Machines with limited uplinks, as network namespaces. Needs iproute2 and /dev/net/tun.

The limit and the delay apply to IP packets, so headers, acknowledgements and TCP's congestion
control all count. A process delays the packets, because many kernels lack netem.
"""

import fcntl
import multiprocessing
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from contextlib import ExitStack
from typing import Literal, NamedTuple

# From Linux's if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
# The destination address in an IPv4 header.
DESTINATION = slice(16, 20)
MTU = 1500
# Without a rate limit, large packets save the relay's CPU time, as segmentation offload would.
MTU_MAX = 65_000


class Machine(NamedTuple):
    """A namespace with an unlimited link for clients, and an uplink whose far end is `tun`."""

    local_ip: str
    uplink_ip: str
    enter: str
    tun: int


def is_isolated() -> bool:
    """Tell whether this program has its own network namespace."""
    return "MEASURE_ISOLATED" in os.environ


def isolate() -> None:
    """Restart this program in its own network namespace, which needs no privileges."""
    if not is_isolated():
        os.environ.update(MEASURE_ISOLATED="1", PATH=f"{os.environ['PATH']}:/usr/sbin")
        os.execvp("unshare", ["unshare", "-rn", sys.executable, *sys.argv])  # noqa: S606


def ip_bytes(direction: Literal["In", "Out"], enter: str = "") -> int:
    """Read the size of all IP packets that a namespace has received or sent."""
    lines = subprocess.check_output([*enter.split(), "cat", "/proc/net/netstat"], text=True)
    names, values = (line.split() for line in lines.splitlines() if line.startswith("IpExt:"))
    return int(values[names.index(f"{direction}Octets")])


def add_local_machine(stack: ExitStack, number: int) -> tuple[str, int]:
    """Add a machine with an unlimited link. Return its address, and a process in its namespace."""
    command = ["unshare", "-n", "sh", "-c", "echo; exec cat"]
    holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    stack.enter_context(holder)
    if not (holder.stdout and holder.stdout.readline()):
        raise RuntimeError("cannot create a network namespace")
    link = f"site{number}"
    script = f"""
        ip link add {link} up type veth peer name clients netns {holder.pid}
        ip addr add 10.1.{number}.1/24 dev {link}
        {entering(holder.pid)} sh -ec '
            ip addr add 10.1.{number}.2/24 dev clients
            ip link set lo up
            ip link set clients up
            ip route add 10.1.0.0/16 via 10.1.{number}.1'
        ip link set lo up
        echo 1 >/proc/sys/net/ipv4/conf/{link}/forwarding
    """
    subprocess.run(["sh", "-ec", script], check=True)
    # The kernel would remove it too late for the next cluster.
    stack.callback(subprocess.run, ["ip", "link", "delete", link], check=False)
    return f"10.1.{number}.2", holder.pid


def entering(pid: int) -> str:
    """Make the command prefix that enters the network namespace of a process."""
    return f"nsenter -n -t {pid}"


def add_machine(stack: ExitStack, number: int, uplink_mbit: int) -> Machine:
    """Add a machine. An uplink with a limit queues packets for 100 ms, and drops further ones."""
    local_ip, pid = add_local_machine(stack, number)
    tun = os.open("/dev/net/tun", os.O_RDWR)
    stack.callback(os.close, tun)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"uplink", IFF_TUN | IFF_NO_PI))
    enter = entering(pid)
    machine = Machine(local_ip, f"10.0.0.{number + 1}", enter, tun)
    script = f"""
        ip link set uplink netns {pid}
        {enter} ip addr add {machine.uplink_ip}/24 dev uplink
        {enter} ip link set uplink mtu {MTU if uplink_mbit else MTU_MAX} gso_max_segs 1 up
    """
    if uplink_mbit:
        limit = f"rate {uplink_mbit}mbit burst 16kb latency 100ms"
        script += f"{enter} tc qdisc add dev uplink root tbf {limit}"
    subprocess.run(["sh", "-ec", script], check=True)
    return machine


def _forward(tuns: dict[bytes, int], delay_s: float) -> None:
    in_transit: deque[tuple[float, bytes]] = deque()
    parent = os.getppid()
    while os.getppid() == parent:
        wait_s = max(0, in_transit[0][0] - time.monotonic()) if in_transit else 1
        for tun in select.select(tuns.values(), [], [], wait_s)[0]:
            in_transit.append((time.monotonic() + delay_s, os.read(tun, MTU_MAX)))
        while in_transit and in_transit[0][0] <= time.monotonic():
            _, packet = in_transit.popleft()
            if packet[DESTINATION] in tuns:
                os.write(tuns[packet[DESTINATION]], packet)


def connect(stack: ExitStack, machines: list[Machine], round_trip_ms: int) -> int:
    """Start the process that carries packets between the uplinks, and return its id."""
    tuns = {socket.inet_aton(machine.uplink_ip): machine.tun for machine in machines}
    fork = multiprocessing.get_context("fork")
    relay = fork.Process(target=_forward, args=(tuns, round_trip_ms / 2000))
    relay.start()
    stack.callback(relay.join)
    stack.callback(relay.kill)
    return relay.pid or 0
