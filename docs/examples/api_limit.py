"""A limit on a third-party API: at most five calls at a time, from all processes together.

Run it:  python docs/examples/api_limit.py
"""

import math
import time
from concurrent.futures import ThreadPoolExecutor

from raftlock.client import Client

client = Client.from_env()


@client.lock("partner-api", limit=5, wait=math.inf)
def fetch_quote(item: int) -> int:
    """Return an item's price, waiting for a free place first."""
    return call_partner(item)


def call_partner(item: int) -> int:
    """A placeholder for the request."""
    time.sleep(0.05)
    return 100 + item


if __name__ == "__main__":
    with client, ThreadPoolExecutor(20) as pool:
        print(len(list(pool.map(fetch_quote, range(40)))), "quotes")
