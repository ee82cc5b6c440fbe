"""Three network namespaces that are joined only to each other, by links with delay. Linux, as root."""

import fcntl
import heapq
import itertools
import os
import select
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Sequence

REGIONS = (1, 2, 3)
PAIRS = ((1, 2), (1, 3), (2, 3))

# From linux/if_tun.h: attaches a device whose packets have no extra header.
TUNSETIFF, BARE_TUN = 0x400454CA, 0x1001
# Where an IPv4 header has the last byte of the receiver's address.
RECEIVER_AT = 19


def isolate() -> None:
    """Starts this program again in namespaces of its own, so that nothing of it outlives it."""
    if "LINKS_ISOLATED" not in os.environ:
        os.environ["LINKS_ISOLATED"] = "1"
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])
    os.makedirs("/run/netns", exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "regions", "/run/netns"], check=True)


def address(region: int) -> str:
    """The address of a region's machine."""
    return f"10.77.0.{region}"


def inside(region: int) -> list[str]:
    """The words that run a command in a region."""
    return ["nsenter", f"--net=/run/netns/region{region}"]


def open_region(region: int) -> int:
    """Makes a region's namespace, and returns the outer end of its only link."""
    name = f"region{region}"
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), BARE_TUN))
    for command in (
        f"netns add {name}",
        f"link set {name} netns {name}",
        f"-n {name} address add {address(region)}/24 dev {name}",
        f"-n {name} link set lo up",
        f"-n {name} link set {name} txqueuelen 10000 up",
    ):
        subprocess.run(["ip", *command.split()], check=True)
    return device


def carry(devices: dict[int, int], delays: dict[tuple[int, int], float]) -> None:
    """Passes each packet on to its receiver once its delay is over."""
    senders = {device: region for region, device in devices.items()}
    under_way: list[tuple[float, int, int, bytes]] = []
    numbers = itertools.count()
    while True:
        wait = max(0.0, under_way[0][0] - time.monotonic()) if under_way else None
        for device in select.select(list(senders), [], [], wait)[0]:
            packet = os.read(device, 2048)
            link = (senders[device], packet[RECEIVER_AT])
            if packet[0] >> 4 == 4 and link in delays:
                due = time.monotonic() + delays[link]
                heapq.heappush(under_way, (due, next(numbers), devices[link[1]], packet))
        while under_way and under_way[0][0] <= time.monotonic():
            _, _, device, packet = heapq.heappop(under_way)
            os.write(device, packet)


def join(round_trips_ms: Sequence[float]) -> None:
    """Makes the regions, with these round trips between their PAIRS."""
    delays = {
        link: ms / 2e3 for pair, ms in zip(PAIRS, round_trips_ms, strict=True) for link in (pair, (pair[1], pair[0]))
    }
    devices = {region: open_region(region) for region in REGIONS}
    threading.Thread(target=carry, args=(devices, delays), daemon=True).start()
