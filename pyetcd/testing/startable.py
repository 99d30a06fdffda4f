"""Context managers that start a server or a cluster, and close it at the end."""

import asyncio
from typing import Self


class Startable:
    """The base class of `Server` and `Cluster`, which can be used with `with` and `async with`."""

    def start(self) -> None:
        """Start the server or cluster."""
        raise NotImplementedError

    def close(self) -> None:
        """Stop the server or cluster, and delete its data."""
        raise NotImplementedError

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return await asyncio.to_thread(self.__enter__)

    async def __aexit__(self, *_error: object) -> None:
        await asyncio.to_thread(self.close)
