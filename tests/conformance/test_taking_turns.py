"""Clients of different languages and protocols exclude each other."""

import itertools
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from tests.conformance.stage import LONG_S, Stage, until

LANGUAGES = ("go", "java", "python")
TURNS_MIN = 25
"""For each language, before the leader's death and again after it."""


class Turn(NamedTuple):
    began: float
    ended: float
    token: int
    language: str


def test_go_java_and_python_take_turns_through_the_leaders_death(
    cluster, rival, driver_of, record_property
):
    drivers = {language: driver_of(language) for language in LANGUAGES}
    turns, stop = [], threading.Event()

    def work(language: str) -> None:
        with Stage(cluster, rival, drivers[language]) as own:
            program = own.connect(language)
            while not stop.is_set():
                lock = program.acquire(stage.x, ttl=30, wait=LONG_S)
                began = time.monotonic()
                time.sleep(0.01)
                assert lock.held()
                turns.append(Turn(began, time.monotonic(), lock.token, language))
                lock.release()

    def counts(since: float, before: float = float("inf")) -> Counter:
        return Counter(turn.language for turn in list(turns) if since < turn.began < before)

    def all_have_had_turns(since: float) -> bool:
        for worker in workers:
            assert not worker.done(), worker.result()
        return min(counts(since)[language] for language in LANGUAGES) >= TURNS_MIN

    with Stage(cluster, rival, drivers["python"]) as stage, ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, language) for language in LANGUAGES]
        try:
            until(lambda: all_have_had_turns(0), "all have had their turns")
            with stage.leader_killed():
                died = time.monotonic()
                until(lambda: all_have_had_turns(died), "all have had more turns")
        finally:
            stop.set()
        for worker in workers:
            worker.result()

    for earlier, later in itertools.pairwise(sorted(turns)):
        assert earlier.ended < later.began
        assert earlier.token < later.token
    before, after = counts(0, died), counts(died)
    summary = ", ".join(f"{name} {before[name]} + {after[name]}" for name in LANGUAGES)
    record_property("note", f"turns on one lock, before + after the leader's death: {summary}")
