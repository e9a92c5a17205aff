"""Create-only uploads to a bucket, in one request or in parts."""

import base64
import hashlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from botocore.exceptions import ClientError

from raftlock.audit.stores.put_options import DEFAULT, STANDARD, PutOptions
from raftlock.audit.stores.rate_limit import PacedBody, Pacer
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable

ALREADY_EXISTS = frozenset({"412", "PreconditionFailed"})
PROBE = b"raftlock looks whether a store puts a multipart upload over what is there\n"
ENCRYPTION_PROBE = b"raftlock looks whether a store encrypts what is to be encrypted\n"

type Call = Callable[..., Any]


class Writer:
    """Uploads through `call`, which raises ClientError, StoreUnavailable or StoreRefused."""

    def __init__(self, call: Call, options: PutOptions, *, prefix: str) -> None:
        """`prefix` is where the probe objects that test the store's behaviour are written."""
        self._call = call
        self._options = options
        self._pacer = Pacer(options.bandwidth) if options.bandwidth else None
        self._prefix = prefix
        self._probed = False
        self._encrypts = options.encryption == DEFAULT

    def write(self, key: str, data: bytes, metadata: Mapping[str, str], *, record: bool) -> bool:
        """Upload an object. Return False, and change nothing, if the key exists.

        Raise StoreUnavailable, or StoreRefused naming the options that the store may have rejected.
        """
        options = self._options if record else self._options._replace(storage_class=STANDARD)
        arguments: dict[str, Any] = {
            "Key": key,
            "Metadata": dict(metadata),
            **_put_arguments(options),
        }
        try:
            self._probe_encryption()
            if self._options.part_size and len(data) > self._options.part_size:
                self._probe_multipart()
                self._write_parts(arguments, data)
            else:
                self._write_whole(arguments, data)
        except ClientError as error:
            if code_of(error) in ALREADY_EXISTS:
                return False
            refused = f"; the upload requested {options.asked}" if options.asked else ""
            raise StoreRefused(f"{key}: {error}{refused}") from error
        return True

    def _write_whole(self, arguments: Mapping[str, Any], data: bytes) -> None:
        self._check_encrypted(
            self._call("put_object", IfNoneMatch="*", **arguments, **self._body(data))
        )

    def _write_parts(self, arguments: Mapping[str, Any], data: bytes) -> None:
        created = self._call("create_multipart_upload", **arguments)
        upload = {"Key": arguments["Key"], "UploadId": created["UploadId"]}
        try:
            self._check_encrypted(created)
            size = self._options.part_size
            parts = []
            for number, start in enumerate(range(0, len(data), size), 1):
                body = self._body(data[start : start + size])
                part = self._call("upload_part", PartNumber=number, **upload, **body)
                parts.append({"PartNumber": number, "ETag": part["ETag"]})
            self._call(
                "complete_multipart_upload",
                MultipartUpload={"Parts": parts},
                IfNoneMatch="*",
                **upload,
            )
        except ClientError, StoreUnavailable, StoreRefused:
            # Uploaded parts are billed. If the abort fails, the lifecycle rule removes them.
            with suppress(ClientError, StoreUnavailable, StoreRefused):
                self._call("abort_multipart_upload", **upload)
            raise

    def _probe_encryption(self) -> None:
        """Raise StoreRefused if the store ignores encryption, before any record is stored in clear."""
        if self._encrypts:
            return
        options = self._options._replace(storage_class=STANDARD)
        # Overwrite any earlier probe, because the store's configuration may have changed.
        arguments = {"Key": self._prefix + "encryption.probe", **_put_arguments(options)}
        self._check_encrypted(self._call("put_object", **arguments, **self._body(ENCRYPTION_PROBE)))
        self._encrypts = True

    def _probe_multipart(self) -> None:
        """Raise StoreRefused if the store lets a multipart upload overwrite an object, as some do."""
        if self._probed:
            return
        key = self._prefix + "multipart.probe"
        arguments = {"Key": key, "Metadata": {}, **_put_arguments(self._options)}
        with suppress(ClientError):
            # The probe may already exist, and any other refusal recurs below.
            self._call("put_object", IfNoneMatch="*", **arguments, **self._body(PROBE))
        try:
            self._write_parts(arguments, PROBE)
        except ClientError as error:
            if code_of(error) not in ALREADY_EXISTS:
                raise
            self._probed = True
        else:
            problem = (
                "must be 0, because this store lets a multipart upload overwrite an existing object"
            )
            raise StoreRefused(f"part_size: {problem}")

    def _check_encrypted(self, answer: Mapping[str, Any]) -> None:
        """Raise StoreRefused unless the response confirms the requested encryption."""
        asked = self._options.encryption
        if asked != DEFAULT and answer.get("ServerSideEncryption") != asked:
            raise StoreRefused(
                f"encryption: the store accepted an object without confirming {asked} encryption"
            )

    def _body(self, data: bytes) -> dict[str, Any]:
        body = data if self._pacer is None else PacedBody(data, self._pacer)
        return {"Body": body, "ContentMD5": content_md5(data)}


def content_md5(data: bytes) -> str:
    """Return the value of the Content-MD5 header for a body."""
    return base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()


def _put_arguments(options: PutOptions) -> dict[str, str]:
    arguments = {}
    if options.encryption != DEFAULT:
        arguments["ServerSideEncryption"] = options.encryption
    if options.kms_key:
        arguments["SSEKMSKeyId"] = options.kms_key
    if options.storage_class != STANDARD:
        arguments["StorageClass"] = options.storage_class
    return arguments


def code_of(error: ClientError) -> str:
    """Return the S3 error code."""
    return str(error.response.get("Error", {}).get("Code", ""))
