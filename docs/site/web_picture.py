"""Takes the pictures of the web page: `python -m docs.site.web_picture`.

It runs a temporary cluster, or a set of shards, under a small workload for two minutes, which fills the charts.
"""

import asyncio
import json
import math
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import click
from PIL import Image

from raftlock.client import AsyncClient
from raftlock.client.async_client import fetch_status
from tests.verification.browser import chromium, chromium_path

IMAGES = Path(__file__).parents[1] / "images"
PICTURES = {
    "web.png": ("", "#contended tr:has-text('cron/reindex')"),
    "web-lock.png": ("?lock=billing/monthly-invoices", "#coverage:has-text('Searched all')"),
}
"""The query of each, and what appears when the page has read the audit log."""
SHARD_PICTURES = {"web-shards.png": ("", "#shard-2:has-text('Unreachable')")}
SHARDS = 3
WIDTH, HEIGHT = 1_120, 880
CHARTS_FULL_S = 122


@contextmanager
def cluster(base_port: int, shards: int) -> Iterator[tuple[list[str], list[str]]]:
    """Run three nodes for each shard, and yield their client addresses and the URLs of their pages."""
    with tempfile.TemporaryDirectory() as data:
        command = [sys.executable, "-m", "raftlock.cli.main", "dev", "--json", "--data", data]
        command += ["--base-port", str(base_port), "--shards", str(shards), "--no-restart"]
        command += ["--election-min-ms", "1500", "--election-max-ms", "2000"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as dev:
            try:
                events = map(json.loads, dev.stdout or ())
                ready = next((event for event in events if "endpoints" in event), None)
                if ready is None:
                    raise click.ClickException("the cluster did not start")
                yield ready["endpoints"], ready["http"]
            finally:
                dev.terminate()


async def contend(client: AsyncClient, name: str, owner: str, hold_s: float, wait_s: float) -> None:
    """Take turns with others."""
    while True:
        lock = await client.acquire(name, ttl=10, wait=wait_s, owner=owner)
        await asyncio.sleep(hold_s * random.uniform(0.5, 1.5))
        if lock is not None:
            await lock.release()


async def invoices(client: AsyncClient) -> None:
    """A job whose first run ends well, whose second dies, and whose third hangs and is forced out."""
    name = "billing/monthly-invoices"
    async with client.lock(name, ttl=10, owner="invoicer-1"):
        await asyncio.sleep(18)
    await client.acquire(name, ttl=14, renew=False, owner="invoicer-2")
    await asyncio.sleep(5)
    hung = await client.acquire(name, ttl=600, wait=60, renew=False, owner="invoicer-3")
    assert hung is not None
    await client.acquire(name, ttl=10, wait=15, owner="reconciler")

    async def wait(owner: str, after_s: float) -> None:
        await asyncio.sleep(after_s)
        await client.acquire(name, ttl=30, wait=3_600, owner=owner, metadata={"month": "2026-12"})

    async with asyncio.TaskGroup() as group:
        for owner, after_s in (("invoicer-1", 2), ("invoicer-2", 35), ("reconciler", 48)):
            group.create_task(wait(owner, after_s))
        await asyncio.sleep(22)
        await client.force_release(name, hung.token, reason="its host is down", now=True)


async def work(client: AsyncClient) -> None:
    """Run the workload until it is cancelled."""

    async def checkout(number: int) -> None:
        while True:
            name = f"orders/{random.randrange(10_000, 99_999)}"
            async with client.lock(name, ttl=3, wait=10, owner=f"checkout-{number % 4 + 1}"):
                await asyncio.sleep(
                    random.uniform(0.2, 1.6 + 0.5 * math.sin(time.monotonic() / 14))
                )

    async with asyncio.TaskGroup() as group:
        group.create_task(invoices(client))
        for number in range(60):
            group.create_task(checkout(number))
        for number in range(1, 7):
            group.create_task(contend(client, "inventory/sku-4417", f"picker-{number}", 1, 60))
        for number in range(1, 4):
            group.create_task(contend(client, "cron/reindex", f"scheduler-{number}", 0.5, 0))


async def photograph(browser_path: str, url: str, pictures: dict[str, tuple[str, str]]) -> None:
    """Save the pictures."""
    async with chromium(browser_path) as browser:
        page = await browser.new_page(
            viewport={"width": WIDTH, "height": HEIGHT}, device_scale_factor=1.5
        )
        for name, (query, last_part) in pictures.items():
            await page.goto(f"{url}/{query}")
            await page.wait_for_selector(last_part, timeout=120_000)
            await page.screenshot(path=IMAGES / name, full_page=True)


def shrink(path: Path) -> None:
    """Give a picture a palette, to keep it small."""
    with Image.open(path) as image:
        small = image.convert("RGB").quantize(256, Image.Quantize.MEDIANCUT)
    small.save(path, optimize=True)


async def stage(endpoints: list[str], browser_path: str, url: str) -> None:
    """Take the pictures while the workload runs."""
    async with AsyncClient(endpoints) as client:
        working = asyncio.create_task(work(client))
        await asyncio.sleep(CHARTS_FULL_S)
        await photograph(browser_path, url, PICTURES)
        working.cancel()
        with suppress(asyncio.CancelledError):
            await working


async def stage_shards(endpoints: list[str], browser_path: str, url: str) -> None:
    """Take the picture of a set just after its last shard has died."""
    async with AsyncClient(endpoints) as client:
        working = asyncio.create_task(work(client))
        await asyncio.sleep(CHARTS_FULL_S)
        if working.done():
            raise click.ClickException(f"the workload has failed: {working.exception()!r}")
        for endpoint in endpoints[-len(endpoints) // SHARDS :]:
            os.kill((await fetch_status(endpoint, timeout=5)).pid, signal.SIGKILL)
        await photograph(browser_path, url, SHARD_PICTURES)
        working.cancel()
        await asyncio.gather(working, return_exceptions=True)


@click.command()
@click.option("--base-port", default=27_401, show_default=True, help="As for `raftlock dev`.")
@click.option("--shards", is_flag=True, help="Write web-shards.png instead.")
def main(base_port: int, *, shards: bool) -> None:
    """Write docs/images/web.png and web-lock.png."""
    browser_path = chromium_path()
    if browser_path is None:
        raise click.ClickException("chromium is not on PATH")
    with cluster(base_port, SHARDS if shards else 1) as (endpoints, pages):
        asyncio.run((stage_shards if shards else stage)(endpoints, browser_path, pages[0]))
    for name in SHARD_PICTURES if shards else PICTURES:
        shrink(IMAGES / name)


if __name__ == "__main__":
    main()
