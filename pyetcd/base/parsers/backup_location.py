"""Parses a backup location, which is either a directory or `s3://bucket/prefix`."""

import re
from pathlib import Path
from typing import Final, NamedTuple

_SCHEME: Final = re.compile(r"([a-zA-Z][a-zA-Z0-9+.-]*)://")
_BUCKET: Final = re.compile(r"[\w.-]{1,255}", re.ASCII)


class S3Url(NamedTuple):
    """A prefix in a bucket of an S3-compatible object store."""

    bucket: str
    # The key prefix, without a leading or trailing slash; may be empty
    prefix: str

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")


def parse_backup_location(text: str) -> Path | S3Url:
    """Parse a directory path or an S3 URL. Raises ValueError for an invalid or non-S3 URL."""
    scheme = _SCHEME.match(text)
    if scheme is None:
        return Path(text)
    if scheme[1].lower() != "s3":
        raise ValueError(
            f"unsupported location {scheme[0]}...: expected a directory or s3://bucket/prefix"
        )
    bucket, _, prefix = text[scheme.end() :].partition("/")
    if not _BUCKET.fullmatch(bucket):
        # Don't quote the value in the message, because it may contain a password.
        raise ValueError(
            "invalid bucket name: expected s3://bucket/prefix; set the endpoint in"
            " AWS_ENDPOINT_URL, and the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    return S3Url(bucket, prefix.strip("/"))
