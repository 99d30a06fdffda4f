"""A FastAPI application that uses cluster.py."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import cluster
from fastapi import FastAPI


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    with cluster.start():
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def greet() -> dict[str, str]:
    return {"greeting": cluster.config.value.greeting}
