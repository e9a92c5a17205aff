"""Celery: a task that never runs on two workers at once.

This starts its own worker, in the same process:  python docs/examples/celery_tasks.py
"""

import functools
import time
from collections.abc import Callable

from celery import Celery
from celery.contrib.testing.worker import start_worker

from raftlock.client import Client, SyncLock

app = Celery("shop", broker="memory://", backend="cache+memory://")
# The client connects on first use. Each prefork worker gets its own connection and session.
locks = Client.from_env()


def once(name: str) -> Callable[[Callable[[SyncLock], str]], Callable[[], str]]:
    """Run a task while holding the lock `name`, or skip it if another worker holds the lock."""

    def decorate(body: Callable[[SyncLock], str]) -> Callable[[], str]:
        @functools.wraps(body)
        def run() -> str:
            lock = locks.acquire(name, ttl=30)
            if lock is None:
                return "skipped: another worker is running it"
            with lock:  # Releases the lock at the end, and raises LockLost if it was lost.
                return body(lock)

        # Celery checks arguments against the signature, so hide the `lock` parameter from it.
        del run.__wrapped__
        return run

    return decorate


@app.task  # type: ignore[untyped-decorator]
@once("task:rebuild-index")
def rebuild_index(lock: SyncLock) -> str:
    """A placeholder for work that must not run concurrently."""
    time.sleep(1)
    return f"rebuilt under token {lock.token}"


def main() -> None:
    """Send the task to four workers at once."""
    with start_worker(
        app, pool="threads", concurrency=4, perform_ping_check=False, loglevel="error"
    ):
        sent = [rebuild_index.delay() for _ in range(4)]
        for result in sent:
            print(result.get(timeout=60))
        print("again:", rebuild_index.delay().get(timeout=60))
    locks.close()


if __name__ == "__main__":
    main()
