# needs: boto3
"""Tests requests and policies that were written for MinIO, and that accepting them reveals nothing more."""
import http.server
import json
import os
import queue
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

WAIT_SECONDS = 120
s3 = boto3.client("s3")
unsigned = boto3.client("s3", config=Config(signature_version=UNSIGNED))


def gfs(*arguments: str, stdin: bytes = b"", code: int = 0) -> bytes:
    done = subprocess.run([os.environ["GFS_BIN"], *arguments], capture_output=True, input=stdin)
    assert done.returncode == code, done
    return done.stdout


def statement(effect: str, actions: str, resource: str, **more: Any) -> dict[str, Any]:
    return {"Effect": effect, "Action": [f"s3:{name}" for name in actions.split()], "Resource": f"arn:aws:s3:::{resource}", **more}


def client_with(*statements: dict[str, Any]) -> Any:
    exported = json.dumps({"PolicyName": "app", "Policy": {"Statement": statements}}).encode("utf-16")
    key = json.loads(gfs("key", "create", "--json", "--policy", "-", stdin=exported))
    return boto3.client("s3", aws_access_key_id=key["key"], aws_secret_access_key=key["secret"])


def set_policy(bucket: str, *statements: dict[str, Any]) -> None:
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [{**one, "Principal": "*"} for one in statements]}))


def refused(text: str, call: Callable[..., Any], **parameters: Any) -> None:
    try:
        call(**parameters)
    except ClientError as error:
        assert text in str(error.response), error.response
        return
    raise AssertionError(f"{text} expected: {parameters}")


def get_object_reads_only_the_current_version() -> None:
    s3.create_bucket(Bucket="history")
    at = {"Bucket": "history", "Key": "a"}
    s3.put_object(**at, Body=b"first")
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
    old, current = (s3.put_object(**at, Body=body)["VersionId"] for body in (b"old", b"new"))
    allow = statement("Allow", "GetObject PutObject ListBucket", "history/*")
    reader = client_with(allow)
    denied = client_with(allow, statement("Deny", "GetObjectVersion", "history/*"))
    refused("a Deny", denied.get_object, **at, VersionId=current)
    refused("s3:ListBucketVersions", reader.list_object_versions, Bucket="history")
    refused("s3:GetObjectVersion", reader.copy_object, Bucket="history", Key="b", CopySource={**at, "VersionId": old})
    reader.copy_object(Bucket="history", Key="b", CopySource={**at, "VersionId": current})
    set_policy("history", statement("Allow", "GetObject", "history/*"))
    for client in (reader, unsigned):
        assert client.get_object(**at, VersionId=current)["Body"].read() == b"new"
        for version in ("null", old):
            refused("s3:GetObjectVersion", client.get_object, **at, VersionId=version)
            refused("s3:GetObjectVersion", client.head_object, **at, VersionId=version)
    for version in (current, s3.delete_object(**at)["VersionId"]):
        refused("s3:GetObjectVersion", reader.get_object, **at, VersionId=version)


def denials_name_the_missing_action() -> None:
    writer = client_with(statement("Allow", "PutObject", "bucket/*"))
    refused("s3:DeleteObject", writer.delete_object, Bucket="bucket", Key="a")
    refused("s3:PutObjectLegalHold", writer.put_object, Bucket="bucket", Key="a", ObjectLockLegalHoldStatus="ON")
    refused("s3:DeleteBucketPolicy", writer.delete_bucket_policy, Bucket="bucket")
    refused("s3:CreateBucket", writer.create_bucket, Bucket="bucket")
    owner = client_with(statement("Allow", "*", "bucket/*"), statement("Allow", "*", "missing/*"))
    refused("BucketAlreadyOwnedByYou", owner.create_bucket, Bucket="bucket")
    refused("s3:CreateBucket", owner.create_bucket, Bucket="missing")


def leading_slash_is_dropped_before_the_decision() -> None:
    s3.create_bucket(Bucket="slash")
    s3.put_object(Bucket="slash", Key="/shut/a", Body=b"text")
    s3.copy_object(Bucket="slash", Key="/b", CopySource="slash//shut/a")
    assert s3.get_object(Bucket="slash", Key="b")["Body"].read() == b"text"
    allow = statement("Allow", "*", "slash/*")
    by_key = client_with(allow, statement("Deny", "GetObject DeleteObject", "slash/shut/*"))
    source = {"StringLike": {"s3:x-amz-copy-source": "slash/shut/*"}}
    for client in (by_key, client_with(allow, statement("Deny", "PutObject", "slash/*", Condition=source))):
        refused("a Deny", client.copy_object, Bucket="slash", Key="c", CopySource="slash//shut/a")
    refused("a Deny", by_key.get_object, Bucket="slash", Key="//shut//a")
    answer = by_key.delete_objects(Bucket="slash", Delete={"Objects": [{"Key": "/shut/a"}, {"Key": "/b"}]})
    assert [answer[kind][0]["Key"] for kind in ("Errors", "Deleted")] == ["/shut/a", "/b"]
    assert [one["Key"] for one in s3.list_objects_v2(Bucket="slash")["Contents"]] == ["shut/a"]


def public_read_is_accepted_only_for_public_keys() -> None:
    s3.create_bucket(Bucket="site")
    set_policy("site", statement("Allow", "GetObject", "site/open/*"), statement("Deny", "GetObject", "site/open/not"))
    s3.put_object(Bucket="site", Key="open/a", ACL="public-read", Body=b"text")
    assert unsigned.get_object(Bucket="site", Key="open/a")["Body"].read() == b"text"
    for key, acl in (("private", "public-read"), ("open/not", "public-read"), ("open/a", "public-read-write")):
        refused("AccessControlListNotSupported", s3.put_object, Bucket="site", Key=key, ACL=acl)


def lists_show_metadata_only_to_its_readers() -> None:
    s3.create_bucket(Bucket="tagged")
    s3.put_object(Bucket="tagged", Key="a", Metadata={"order-id": "<7", "no!xml": "1"}, Tagging="a=b%20c&d=e")

    def shown_with(actions: str) -> list[bool]:
        client, bodies = client_with(statement("Allow", actions, "tagged/*")), []
        client.meta.events.register("before-sign.s3", lambda request, **_: setattr(request, "url", request.url + "&metadata=true"))
        client.meta.events.register("after-call.s3", lambda http_response, **_: bodies.append(http_response.text))
        assert client.list_objects_v2(Bucket="tagged")["KeyCount"] == 1
        return [part in bodies[0] for part in ("<X-Amz-Meta-Order-Id>&lt;7<", "<UserTags>a=b%20c&amp;d=e<")]

    assert shown_with("ListBucket") == [False, False]
    assert shown_with("ListBucket GetObject") == [True, False]
    assert shown_with("ListBucket GetObjectTagging") == [False, True]


def bucket_that_looks_empty_names_its_broken_link() -> None:
    gfs("mkdir", "-p", "/linked/a/b", "/linked/c")
    gfs("ln", "-s", "/nowhere", "/linked/a/b/broken")
    refused('"a/b/broken" is a symbolic link', s3.delete_bucket, Bucket="linked")
    refused("an entry is a symbolic link", client_with(statement("Allow", "DeleteBucket", "linked")).delete_bucket, Bucket="linked")


def refused_event_can_be_skipped() -> None:
    taken: queue.Queue[str] = queue.Queue()

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            key = json.loads(self.rfile.read(int(self.headers["content-length"])))["Key"]
            if key != "events/bad":
                taken.put(key)
            self.send_response_only(400 if key == "events/bad" else 200)
            self.end_headers()

    server = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    s3.create_bucket(Bucket="events")
    gfs("webhook", "add", "app", f"http://127.0.0.1:{server.server_port}/", "--for", "/events")
    rule = {"QueueArn": "arn:minio:sqs::app:webhook", "Events": ["s3:ObjectCreated:*"]}
    s3.put_bucket_notification_configuration(Bucket="events", NotificationConfiguration={"QueueConfigurations": [rule]})
    gfs("webhook", "skip", "app", "/events", code=3)
    for key in ("bad", "good"):
        s3.put_object(Bucket="events", Key=key)
    deadline = time.monotonic() + WAIT_SECONDS
    while b"last error" not in gfs("webhook", "list"):
        assert time.monotonic() < deadline
        time.sleep(0.2)
    gfs("webhook", "skip", "app", "/events")
    assert taken.get(timeout=WAIT_SECONDS) == "events/good"


for test in (
    get_object_reads_only_the_current_version,
    denials_name_the_missing_action,
    leading_slash_is_dropped_before_the_decision,
    public_read_is_accepted_only_for_public_keys,
    lists_show_metadata_only_to_its_readers,
    bucket_that_looks_empty_names_its_broken_link,
    refused_event_can_be_skipped,
):
    test()
    print("ok:", test.__name__, flush=True)
