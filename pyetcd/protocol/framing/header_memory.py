"""How much memory a request's headers take, as `pyetcd.http.budget` counts it."""

from typing import Final

# The fixed overhead charged per header. In addition, the name and value are charged twice, because
# handlers keep decoded copies of headers such as the auth token.
HEADER_FIELD_BYTES: Final = 100


class SharedCharge:
    """Memory that several requests of one connection share. It is charged while any is open."""

    __slots__ = ("holders", "size")

    def __init__(self, size: int) -> None:
        self.size = size
        self.holders = 0
