"""Stores backups in an S3-compatible object store, through the optional dependency boto3.

boto3 finds the credentials, the region and the endpoint in the usual `AWS_*` variables and files.
"""

import base64
import errno
import hashlib
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Any, Final, TypeVar

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

from pyetcd.maintenance.errors import Archived
from pyetcd.parsers.backup_location import S3Url

T = TypeVar("T")

# S3's minimum part size and maximum part count for multipart uploads. We use the smallest parts
# possible, because the current part is held in memory.
_PART_BYTES: Final = 5 << 20
_MAX_PARTS: Final = 10_000
# The maximum number of keys in one page of an S3 listing
_PAGE_KEYS: Final = 1000
_CONFIG: Final = Config(
    connect_timeout=5,
    read_timeout=20,
    # Retry only once, because members retry on their own schedule.
    retries={"mode": "standard", "total_max_attempts": 2},
    # Many S3-compatible stores reject the newer checksum headers, so we send Content-MD5.
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
)
# The exceptions that boto3 can raise. ValueError means an invalid endpoint, and RuntimeError means
# that the credentials were still expired after a refresh.
_FAILURES: Final = (BotoCoreError, ClientError, ValueError, RuntimeError)
# Maps the S3 errors that concern a single object to errno values. All other errors become EIO.
_ERRNOS: Final = {
    "NoSuchKey": errno.ENOENT,
    # The object's encryption key is disabled or deleted.
    "KMS.DisabledException": errno.EACCES,
    "KMS.KMSInvalidStateException": errno.EACCES,
    "KMS.NotFoundException": errno.EACCES,
}
# Errors that newer credentials may resolve
_REJECTED: Final = {
    "AccessDenied",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "SignatureDoesNotMatch",
    "TokenRefreshRequired",
}


class Bucket:
    """A `Location` in an S3 bucket."""

    def __init__(self, url: S3Url) -> None:
        self._url = url

    def __str__(self) -> str:
        return str(self._url)

    def files(self, folder: str = "", after: str = "") -> dict[str, int]:
        return {
            it["Key"].rpartition("/")[2]: it["Size"]
            for it in self._list("Contents", folder, after)
            if not it["Key"].endswith("/")
        }

    def folders(self, folder: str) -> list[str]:
        return [it["Prefix"].split("/")[-2] for it in self._list("CommonPrefixes", folder)]

    def read(self, name: str, offset: int, size: int) -> bytes:
        def get(client: Any) -> bytes:
            try:
                span = f"bytes={offset}-{offset + size - 1}"
                response = client.get_object(**self._object(name), Range=span)
            except ClientError as error:
                if _code(error) == "InvalidRange":
                    return b""
                # Access to an old backup can be denied because its KMS key is no longer available,
                # so treat only that file as unreadable. For the newest backup, treat the denial as
                # a storage failure, because future backups would be unreadable too.
                if _code(error) == "AccessDenied" and self._has_backup_after(name):
                    raise PermissionError(errno.EACCES, str(error), f"{self}/{name}") from None
                raise
            with closing(response["Body"]) as body:
                return bytes(body.read())

        return self._request(name, get) if size else b""

    @contextmanager
    def local_copy(self, name: str) -> Iterator[Path]:
        def download(client: Any) -> None:
            response = client.get_object(**self._object(name))
            with closing(response["Body"]) as body, path.open("wb") as file:
                shutil.copyfileobj(body, file, _PART_BYTES)

        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, name)
            self._request(name, download)
            yield path

    def upload(self, name: str, size: int, reserve: int) -> "_Upload":
        return _Upload(self, name, max(_PART_BYTES, size // _MAX_PARTS + 1))

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError):
            self.call("delete_object", name)

    def delete_folder(self, folder: str) -> None:
        """Do nothing: a prefix disappears with its last object."""

    def delete_abandoned(self, before: float) -> None:
        """Do nothing: incomplete multipart uploads are left to the bucket's lifecycle rules."""

    def call(self, operation: str, name: str, **arguments: Any) -> Any:
        """Run an S3 operation on one object and return the response. Raises OSError on failure."""
        arguments |= self._object(name)
        # Object Lock requires Content-MD5, but directory buckets do not support that header.
        if "Body" in arguments and not self._url.bucket.endswith("--x-s3"):
            digest = hashlib.md5(arguments["Body"], usedforsecurity=False).digest()
            arguments["ContentMD5"] = base64.b64encode(digest).decode()
        return self._request(name, lambda client: getattr(client, operation)(**arguments))

    def _request(self, name: str, send: Callable[[Any], T]) -> T:
        """Call `send` with the S3 client, and convert boto3 errors to OSError."""
        try:
            try:
                return send(self._client)
            except (ClientError, NoCredentialsError) as error:
                if isinstance(error, ClientError) and _code(error) not in _REJECTED:
                    raise
            # Retry with a new client, because a client reads the credentials file only once and
            # another process may have rewritten the file since.
            vars(self).pop("_client", None)
            return send(self._client)
        except _FAILURES as error:
            path = f"{self}/{name}".removesuffix("/")
            if _code(error) == "InvalidObjectState":
                raise Archived(errno.EACCES, str(error), path) from None
            raise OSError(_ERRNOS.get(_code(error), errno.EIO), str(error), path) from None

    def _has_backup_after(self, name: str) -> bool:
        return any(it.endswith(".db") for it in self.files(after=name))

    @cached_property
    def _client(self) -> Any:
        """The S3 client, created on first use because looking up credentials can block."""
        return boto3.session.Session().client("s3", config=_CONFIG)

    def _object(self, name: str) -> dict[str, str]:
        return {"Bucket": self._url.bucket, "Key": self._prefix("") + name}

    def _prefix(self, folder: str) -> str:
        return "".join(f"{part}/" for part in (self._url.prefix, folder) if part)

    def _list(self, field: str, folder: str, after: str = "") -> list[Any]:
        prefix = self._prefix(folder)

        def collect(client: Any) -> list[Any]:
            pages = client.get_paginator("list_objects_v2").paginate(
                Bucket=self._url.bucket,
                Prefix=prefix,
                Delimiter="/",
                PaginationConfig={"PageSize": _PAGE_KEYS},
                **({"StartAfter": prefix + after} if after else {}),
            )
            return [item for page in pages for item in page.get(field, ())]

        return self._request(folder, collect)


class _Upload:
    """Uploads a small file in one request, and a large file as a multipart upload."""

    def __init__(self, bucket: Bucket, name: str, part_bytes: int) -> None:
        self._bucket = bucket
        self._name = name
        self._part_bytes = part_bytes
        self._buffer = bytearray()
        # The ID of the multipart upload in progress, or "" if there is none
        self._upload_id = ""
        self._parts: list[dict[str, object]] = []

    def write(self, data: bytes) -> None:
        self._buffer += data
        # Some stores require all parts but the last to be the same size.
        while len(self._buffer) > self._part_bytes:
            self._send_part()

    def commit(self) -> None:
        if not self._upload_id:
            self._bucket.call("put_object", self._name, Body=bytes(self._buffer))
            return
        self._send_part()
        self._call("complete_multipart_upload", MultipartUpload={"Parts": self._parts})
        self._upload_id = ""

    def abort(self) -> None:
        self._buffer.clear()
        if self._upload_id:
            with suppress(OSError):  # Don't mask the error that caused the abort.
                self._call("abort_multipart_upload")

    def _send_part(self) -> None:
        if not self._upload_id:
            self._upload_id = self._bucket.call("create_multipart_upload", self._name)["UploadId"]
        number = len(self._parts) + 1
        body = bytes(memoryview(self._buffer)[: self._part_bytes])
        del self._buffer[: self._part_bytes]
        response = self._call("upload_part", PartNumber=number, Body=body)
        self._parts.append({"PartNumber": number, "ETag": response["ETag"]})

    def _call(self, operation: str, **arguments: Any) -> Any:
        return self._bucket.call(operation, self._name, UploadId=self._upload_id, **arguments)


def _code(error: Exception) -> str:
    response = error.response if isinstance(error, ClientError) else {}
    return str(response.get("Error", {}).get("Code", ""))
