#!/usr/bin/env python3
"""Compares two buckets after a move, and can repair the copy (docs/from-minio.md).

It never changes the source. It needs boto3, and mc for its aliases.
It exits with 0 if everything has arrived, 1 if not, and 2 if it can't compare.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import os
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timezone
from email.errors import HeaderParseError
from email.header import decode_header, make_header
from pathlib import Path
from typing import Any

import boto3
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

# Each thread holds about one part in memory.
THREADS = 8
PART_BYTES_MIN = 16 << 20
PARTS_MAX = 10_000
HEADERS = (
    "CacheControl",
    "ContentDisposition",
    "ContentEncoding",
    "ContentLanguage",
    "ContentType",
    "Expires",
    "Metadata",
)
# The call that reads each setting of a bucket, and the path to it in the answer.
SETTINGS = {
    "versioning": ("get_bucket_versioning", "Status"),
    "object lock": ("get_object_lock_configuration", "ObjectLockConfiguration", "ObjectLockEnabled"),
    "default retention": ("get_object_lock_configuration", "ObjectLockConfiguration", "Rule"),
    "policy": ("get_bucket_policy", "Policy"),
    "lifecycle": ("get_bucket_lifecycle_configuration", "Rules"),
    "events": ("get_bucket_notification_configuration", "QueueConfigurations"),
    "tags": ("get_bucket_tagging", "TagSet"),
    "encryption": ("get_bucket_encryption", "ServerSideEncryptionConfiguration"),
    "replication": ("get_bucket_replication", "ReplicationConfiguration"),
}


class UsageError(Exception):
    pass


@dataclass
class Description:
    size: int
    etag: str
    headers: dict[str, Any]
    tags: list[dict[str, str]]
    # Empty if there is none, or it has ended.
    retention: dict[str, Any]
    legal_hold: bool


class Bucket:
    def __init__(self, address: str) -> None:
        alias, _, self.name = address.rstrip("/").partition("/")
        listed = subprocess.run(["mc", "alias", "list", "--json", alias], capture_output=True, check=False)
        if listed.returncode or not alias or not self.name or "/" in self.name:
            raise UsageError(f"{address} is not ALIAS/BUCKET: `mc alias list` shows the aliases")
        server = json.loads(listed.stdout)
        if not server.get("accessKey") or not server.get("secretKey"):
            raise UsageError(f"the alias {alias} has no key: give it one with `mc alias set`")
        self.url = f"{server['URL'].rstrip('/')}/{self.name}"
        self.client = boto3.client(
            "s3",
            os.environ.get("AWS_REGION", "us-east-1"),
            endpoint_url=server["URL"],
            aws_access_key_id=server["accessKey"],
            aws_secret_access_key=server["secretKey"],
            config=Config(s3={"addressing_style": "path"}),
        )
        if self.call_if_present("head_bucket") is None:
            raise UsageError(f"there is no bucket {address}: `mc ls {alias}` shows the buckets")

    def call(self, operation: str, **parameters: Any) -> Any:
        return getattr(self.client, operation)(Bucket=self.name, **parameters)

    def call_if_present(self, operation: str, absent: tuple[int, ...] = (404,), **parameters: Any) -> Any:
        try:
            return self.call(operation, **parameters)
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            # A bucket without encryption gives the status 400.
            if status in absent or error.response["Error"].get("Code", "").endswith("NotFoundError"):
                return None
            raise

    def pages(self, operation: str) -> Iterator[dict[str, Any]]:
        yield from self.client.get_paginator(operation).paginate(Bucket=self.name)

    def describe(self, key: str) -> Description | None:
        head = self.call_if_present("head_object", Key=key)
        if head is None:
            return None
        retention = {}
        until = head.get("ObjectLockRetainUntilDate")
        if until and until > datetime.now(timezone.utc):
            retention = {"Mode": head["ObjectLockMode"], "RetainUntilDate": until}
        head["Metadata"] = {name.lower(): as_ascii(value) for name, value in head["Metadata"].items()}
        return Description(
            size=head["ContentLength"],
            etag=head["ETag"],
            headers={name: as_utf8(head[name]) for name in HEADERS if head.get(name)},
            tags=in_order(self.call("get_object_tagging", Key=key)["TagSet"]),
            retention=retention,
            legal_hold=head.get("ObjectLockLegalHoldStatus") == "ON",
        )

    def digest(self, key: str) -> bytes:
        digest = hashlib.sha256()
        for piece in self.call("get_object", Key=key)["Body"].iter_chunks(1 << 20):
            digest.update(piece)
        return digest.digest()

    def setting(self, name: str) -> Any:
        operation, *path = SETTINGS[name]
        value = self.call_if_present(operation, absent=(404, 501))
        for field in path:
            value = value and value.get(field)
        return in_order(json.loads(value) if value and name == "policy" else value)


def as_utf8(value: Any) -> Any:
    """Python reads all headers as Latin-1, but boto3 sends them in UTF-8."""
    with suppress(UnicodeError):
        return value.encode("latin-1").decode() if isinstance(value, str) else value
    return value


def as_ascii(metadata: str) -> str:
    """One spelling for a value, which boto3 can send. MinIO returns UTF-8, and gfs follows RFC 2047."""
    text: str = as_utf8(metadata)
    if text.startswith("=?"):
        with suppress(HeaderParseError, LookupError, UnicodeError):
            text = str(make_header(decode_header(text)))
    return text if text.isascii() else f"=?UTF-8?B?{base64.b64encode(text.encode()).decode()}?="


def in_order(value: Any) -> Any:
    """Sorts all lists in a value: MinIO returns them in any order."""
    if isinstance(value, dict):
        return {name: in_order(inner) for name, inner in sorted(value.items())}
    return sorted(map(in_order, value), key=str) if isinstance(value, list) else value


class Comparison:
    def __init__(self, source: Bucket, target: Bucket, *, repairs: bool, removes: bool) -> None:
        if source.url == target.url:
            raise UsageError(f"both buckets are {source.url}: check `mc alias list`")
        self.source, self.target, self.repairs, self.removes = source, target, repairs, removes
        self.counts: Counter[str] = Counter()
        self.lock = threading.Lock()

    def report(self, kind: str, text: str) -> None:
        with self.lock:
            self.counts[kind] += 1
            print(f"{kind}: {text}", flush=True)

    def check_each_key(self, bucket: Bucket, check: Callable[[str], None]) -> int:
        def check_or_report(key: str) -> None:
            try:
                check(key)
            except (BotoCoreError, ClientError) as error:
                self.report("differs", f"{key!r}: {error}")

        count = 0
        with ThreadPoolExecutor(THREADS) as pool:
            for page in bucket.pages("list_objects_v2"):
                count += len(
                    list(pool.map(check_or_report, [one["Key"] for one in page.get("Contents", [])]))
                )
        return count

    def check_is_in_source(self, key: str) -> None:
        if self.source.call_if_present("head_object", Key=key) is not None:
            return
        if self.removes:
            self.target.call("delete_object", Key=key)
        self.report("removed" if self.removes else "differs", f"{key!r}: only in the target")

    def check_object(self, key: str) -> None:
        wanted = self.source.describe(key)
        if wanted is None:
            self.report("differs", f"{key!r}: deleted during the comparison; stop the programs that write")
            return
        if key.endswith("/") and (wanted.retention or wanted.legal_hold):
            self.report("note", f"{key!r}: the lock of a folder stays behind")
            wanted.retention, wanted.legal_hold = {}, False
        found = left = self.differences(key, wanted)
        if found and self.repairs:
            self.repair(key, wanted, found)
            left = self.differences(key, wanted)
        if found:
            self.report("differs" if left else "repaired", f"{key!r}: {', '.join(left or found)}")

    def differences(self, key: str, wanted: Description) -> list[str]:
        copy = self.target.describe(key)
        if copy is None:
            return ["missing"]
        is_same = {
            "content": wanted.size == copy.size
            and (wanted.etag == copy.etag or self.source.digest(key) == self.target.digest(key)),
            "headers": wanted.headers == copy.headers,
            "tags": wanted.tags == copy.tags,
            "retention": wanted.retention == copy.retention,
            "legal hold": wanted.legal_hold == copy.legal_hold,
        }
        return [name for name, same in is_same.items() if not same]

    def repair(self, key: str, wanted: Description, found: list[str]) -> None:
        if {"missing", "content", "headers"}.intersection(found):
            body = self.source.call("get_object", Key=key, IfMatch=wanted.etag)["Body"]
            part_bytes = max(PART_BYTES_MIN, wanted.size // PARTS_MAX + 1)
            config = TransferConfig(
                multipart_threshold=part_bytes, multipart_chunksize=part_bytes, use_threads=False
            )
            self.target.client.upload_fileobj(
                body, self.target.name, key, dict(wanted.headers), Config=config
            )
            to_set = {"tags": wanted.tags, "retention": wanted.retention, "legal hold": wanted.legal_hold}
            found = [name for name, value in to_set.items() if value]
        if "tags" in found:
            self.target.call("put_object_tagging", Key=key, Tagging={"TagSet": wanted.tags})
        if "legal hold" in found:
            self.target.call(
                "put_object_legal_hold", Key=key, LegalHold={"Status": "ON" if wanted.legal_hold else "OFF"}
            )
        if "retention" in found:
            self.target.call(
                "put_object_retention", Key=key, Retention=wanted.retention, BypassGovernanceRetention=True
            )

    def check_settings(self) -> None:
        for name in SETTINGS:
            wanted, found = self.source.setting(name), self.target.setting(name)
            if bool(wanted) != bool(found):
                self.report("differs", f"the bucket's {name}: only in the {'source' if wanted else 'target'}")
            elif wanted and wanted != found:
                self.report("note", f"the bucket's {name}: {wanted} has become {found}")

    def note_what_stays(self) -> None:
        counts: Counter[str] = Counter()
        for page in self.source.pages("list_object_versions"):
            counts["older versions"] += sum(not one["IsLatest"] for one in page.get("Versions", []))
            counts["delete markers"] += len(page.get("DeleteMarkers", []))
        for page in self.source.pages("list_multipart_uploads"):
            counts["unfinished uploads"] += len(page.get("Uploads", []))
        for name, count in (+counts).items():
            self.report("note", f"{name} that stay behind: {count}")

    def check_unlisted(self, data: Path) -> None:
        """In MinIO an object is a directory with the file xl.meta. Lists can miss what is below one."""

        def fail(error: OSError) -> None:
            raise error

        top = data / self.source.name
        for directory, _, files in os.walk(top, onerror=fail):
            path = Path(directory).relative_to(top)
            if "xl.meta" in files and any((top / parent / "xl.meta").exists() for parent in path.parents):
                key = path.as_posix().replace("__XLDIR__", "/")
                wanted = self.source.describe(key)
                if wanted and self.differences(key, wanted):
                    self.report(
                        "differs", f"{key!r}: lies below another object; give it another key in MinIO"
                    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", help="ALIAS/BUCKET, as for mc")
    parser.add_argument("target", help="ALIAS/BUCKET")
    parser.add_argument(
        "--repair",
        action="store_true",
        help="copy what differs, and don't compare the settings of the buckets",
    )
    parser.add_argument("--remove", action="store_true", help="delete the objects that only the target has")
    parser.add_argument(
        "--minio-data",
        type=Path,
        action="append",
        default=[],
        metavar="DIR",
        help="search this drive for unlisted keys",
    )
    flags = parser.parse_args()
    try:
        source, target = Bucket(flags.source), Bucket(flags.target)
        comparison = Comparison(source, target, repairs=flags.repair, removes=flags.remove)
        server = target.call("head_bucket")["ResponseMetadata"]["HTTPHeaders"].get("server", "")
        if (flags.repair or flags.remove) and "MinIO" in server:
            raise UsageError("this would change objects in MinIO: name the source first")
        for data in flags.minio_data:
            comparison.check_unlisted(data)
        # Removals first: an outdated `a` would be in the way of `a/b`.
        comparison.check_each_key(target, comparison.check_is_in_source)
        compared = comparison.check_each_key(source, comparison.check_object)
        if not flags.repair:
            comparison.check_settings()
            comparison.note_what_stays()
    except (UsageError, BotoCoreError, ClientError, OSError) as error:
        print(f"can't compare: {error}", file=sys.stderr)
        return 2
    counts = comparison.counts
    totals = (f"{kind}: {counts[kind]}" for kind in ("repaired", "removed", "differs"))
    print(f"objects: {compared}", *totals, sep=", ")
    return 1 if counts["differs"] else 0


if __name__ == "__main__":
    sys.exit(main())
