"""A process that carries IP packets between regions after a delay, for kernels without netem.

Its arguments are the one-way delay in seconds and each region's TUN descriptor. A line on stdin sets
the share of packets to lose and the regions to cut off. It exits when stdin closes.
"""

import os
import random
import select
import sys
import time
from collections import deque

PACKET_SIZE_MAX = 1 << 16
PACKETS_MAX = 20_000
"""Packets on their way. Further ones are lost, as in a router's queue."""
READS_AT_ONCE = 64
REGION_BYTE = 18
"""The third byte of an IPv4 packet's destination, which is the number of its region."""


def route(delay_s: float, devices: list[int]) -> None:
    on_the_way: deque[tuple[float, int, int, bytes]] = deque()
    loss, cut = 0.0, set[int]()
    while True:
        wait_s = max(0.0, on_the_way[0][0] - time.monotonic()) if on_the_way else None
        for device in select.select([0, *devices], [], [], wait_s)[0]:
            if device == 0:
                if not (words := os.read(0, 4_096).split()):
                    return
                loss, cut = float(words[0]), set(map(int, words[1:]))
                print(flush=True)
                continue
            source, due = devices.index(device), time.monotonic() + delay_s
            for packet in _waiting(device):
                is_routed = packet[0] >> 4 == 4 and packet[REGION_BYTE] < len(devices)
                if is_routed and len(on_the_way) < PACKETS_MAX and random.random() >= loss:
                    on_the_way.append((due, source, packet[REGION_BYTE], packet))
        now = time.monotonic()
        while on_the_way and on_the_way[0][0] <= now:
            _, source, target, packet = on_the_way.popleft()
            if source not in cut and target not in cut:
                os.write(devices[target], packet)


def _waiting(device: int) -> list[bytes]:
    packets: list[bytes] = []
    while len(packets) < READS_AT_ONCE:
        try:
            packets.append(os.read(device, PACKET_SIZE_MAX))
        except BlockingIOError:
            break
    return packets


if __name__ == "__main__":
    route(float(sys.argv[1]), list(map(int, sys.argv[2:])))
