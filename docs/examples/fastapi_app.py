"""FastAPI: hold a lock during a request, so that two requests never charge one order at once.

Run it:  uvicorn --app-dir docs/examples fastapi_app:app
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse

from raftlock.client import AsyncClient, Lock, LockLost, NotAcquired, OutcomeUnknown, Unavailable


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Share one client, with its connection and session, between all requests."""
    async with AsyncClient.from_env(owner="shop") as client:
        app.state.locks = client
        yield


app = FastAPI(lifespan=lifespan)


async def order_lock(order_id: str, request: Request) -> AsyncIterator[Lock]:
    """Hold the order's lock during the request, which is cancelled if the lock is lost."""
    locks: AsyncClient = request.app.state.locks
    async with locks.lock(f"order:{order_id}", wait=0.2) as lock:
        yield lock


# scope="function" releases the lock before the response is sent, so the caller can retry at once.
OrderLock = Annotated[Lock, Depends(order_lock, scope="function")]


@app.post("/orders/{order_id}/charge")
async def charge(order_id: str, lock: OrderLock, seconds: float = 0) -> dict[str, object]:
    """Charge an order. A real handler would send the token to the payment store."""
    await asyncio.sleep(seconds)
    return {"order": order_id, "fencing_token": lock.token}


@app.exception_handler(NotAcquired)
async def busy(request: Request, error: NotAcquired) -> JSONResponse:
    """Another request holds the order's lock."""
    return JSONResponse({"detail": "busy", "held_by": error.holder}, status_code=409)


@app.exception_handler(LockLost)
@app.exception_handler(Unavailable)
@app.exception_handler(OutcomeUnknown)
async def unavailable(request: Request, error: Exception) -> JSONResponse:
    """The lock was lost or the cluster is unavailable. The caller can retry."""
    return JSONResponse({"detail": str(error)}, status_code=503, headers={"Retry-After": "1"})
