"""Drives one of the Python clients: `locks.py CLIENT PORT`. test_clients.py has the protocol."""

import asyncio
import sys
from functools import partial
from importlib.metadata import version

import redis
import redis.asyncio

TTL_S, LONGER_S = 600, 1200
client, url = sys.argv[1], f"redis://127.0.0.1:{sys.argv[2]}/0"

# Each function returns a lock's operations. They fail by returning False or raising one of these.
refusals = (redis.exceptions.LockNotOwnedError,)


def operations(lock, wait=lambda result: result):
    return {
        "acquire": lambda: wait(lock.acquire(blocking=False)),
        "extend": lambda: wait(lock.extend(LONGER_S - TTL_S)),
        "release": lambda: wait(lock.release()),
    }


def redis_py(name, protocol):
    return operations(redis.from_url(url, protocol=protocol).lock(name, timeout=TTL_S))


def redis_py_asyncio(name, protocol):
    lock = redis.asyncio.from_url(url, protocol=protocol).lock(name, timeout=TTL_S)
    return operations(lock, asyncio.Runner().run)


def django_cache(backend):
    from django.conf import settings
    from django.core.cache import caches

    if not settings.configured:
        settings.configure(CACHES={"locks": {"BACKEND": backend, "LOCATION": url}})
    return caches["locks"]


def django_redis(name):
    return operations(django_cache("django_redis.cache.RedisCache").lock(name, timeout=TTL_S))


def django(name):
    cache = django_cache("django.core.cache.backends.redis.RedisCache")
    return {
        "acquire": lambda: cache.add(name, "held", TTL_S),
        "extend": lambda: cache.touch(name, LONGER_S),
        "release": lambda: cache.delete(name),
    }


def celery_once(name):
    from celery_once import AlreadyQueued
    from celery_once.backends import Redis

    global refusals
    refusals = (AlreadyQueued,)
    backend = Redis({"url": url})
    return {
        "acquire": lambda: backend.raise_or_lock(name, TTL_S),
        "release": lambda: backend.clear_lock(name) == 1,
    }


def pottery(name):
    from pottery import ExtendUnlockedLock, Redlock, ReleaseUnlockedLock

    global refusals
    refusals = (ExtendUnlockedLock, ReleaseUnlockedLock)
    masters = {redis.from_url(url)}
    lock = Redlock(key=name, masters=masters, auto_release_time=TTL_S, raise_on_redis_errors=True)

    def extend():
        lock.auto_release_time = LONGER_S
        lock.extend()

    return operations(lock) | {"extend": extend}


distribution, new_lock = {
    "redis-py-resp2": ("redis", partial(redis_py, protocol=2)),
    "redis-py-resp3": ("redis", partial(redis_py, protocol=3)),
    "redis-py-asyncio-resp2": ("redis", partial(redis_py_asyncio, protocol=2)),
    "redis-py-asyncio-resp3": ("redis", partial(redis_py_asyncio, protocol=3)),
    "django-redis": ("django-redis", django_redis),
    "django": ("django", django),
    "celery-once": ("celery-once", celery_once),
    "pottery": ("pottery", pottery),
}[client]
print(version(distribution), flush=True)  # noqa: T201
locks = {}
for line in sys.stdin:
    operation, holder, name = line.split()
    if operation == "acquire":
        locks[holder] = new_lock(name)
    try:
        succeeded = locks[holder][operation]() is not False
    except refusals:
        succeeded = False
    print("yes" if succeeded else "no", flush=True)  # noqa: T201
