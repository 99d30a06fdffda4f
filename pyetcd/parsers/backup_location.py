"""Parses the location of backups: a directory, or `s3://bucket/prefix`."""

import re
from pathlib import Path
from typing import Final, NamedTuple

_SCHEME: Final = re.compile(r"([a-zA-Z][a-zA-Z0-9+.-]*)://")
_BUCKET: Final = re.compile(r"[\w.-]{1,255}", re.ASCII)


class S3Url(NamedTuple):
    """A prefix in a bucket of an S3-compatible object store."""

    bucket: str
    # Without a slash at either end; may be empty
    prefix: str

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")


def parse_backup_location(text: str) -> Path | S3Url:
    """Return the directory or the S3 prefix. Raises ValueError for any other URL."""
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
