# needs: boto3
"""Tests the calls of boto3, and compares some results with those of `gfs` commands."""
import hashlib
import http.client
import io
import json
import os
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

import boto3
from boto3.s3.transfer import TransferConfig
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

MIB = 1 << 20
s3 = boto3.client("s3", config=Config(retries={"max_attempts": 1}))


def gfs(*arguments):
    return subprocess.run([os.environ["GFS_BIN"], *arguments], check=True, capture_output=True).stdout


def refused(code, call, **parameters):
    try:
        call(**parameters)
    except ClientError as error:
        found = error.response["Error"]["Code"]
        assert found == str(code), f"{found} instead of {code}: {error}"
        return error.response
    raise AssertionError(f"{code} expected: {parameters}")


def raw(method, path, body=b"", key=None, **headers):
    """Sends a signed request that boto3 itself would not send. Returns the status, the headers and the text."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    request = AWSRequest(method, os.environ["AWS_ENDPOINT_URL"] + path, data=body, headers=headers)
    S3SigV4Auth(key or boto3.Session().get_credentials(), "s3", "gfs").add_auth(request)
    connection = http.client.HTTPConnection("127.0.0.1", 21100)
    connection.request(method, path, body, dict(request.headers.items()))
    answer = connection.getresponse()
    return answer.status, answer.headers, answer.read().decode()


def put(key, body=b"", bucket="bucket", **more):
    return s3.put_object(Bucket=bucket, Key=key, Body=body, **more)


def get(key, bucket="bucket", **more):
    return s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def keys(bucket="bucket", **more):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, **more)
    return [item["Key"] for page in pages for item in page.get("Contents", [])]


def buckets():
    s3.create_bucket(Bucket="other.one")
    refused("BucketAlreadyOwnedByYou", s3.create_bucket, Bucket="other.one")
    assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == ["bucket", "other.one"]
    s3.head_bucket(Bucket="other.one")
    refused(404, s3.head_bucket, Bucket="missing")
    refused("NoSuchBucket", s3.list_objects_v2, Bucket="missing")
    refused("NoSuchBucket", put, key="a", bucket="missing")
    refused("NoSuchBucket", put, key="a/b", body=b"x" * 2 * MIB, bucket="missing")
    refused("NoSuchBucket", get, key="a", bucket="missing")
    put("a/b", b"x", bucket="other.one")
    refused("BucketNotEmpty", s3.delete_bucket, Bucket="other.one")
    s3.delete_object(Bucket="other.one", Key="a/b")
    s3.delete_bucket(Bucket="other.one")
    assert s3.get_bucket_location(Bucket="bucket")["LocationConstraint"] is None
    assert "Status" not in s3.get_bucket_versioning(Bucket="bucket")
    refused("NoSuchBucketPolicy", s3.get_bucket_policy, Bucket="bucket")


def objects():
    key, body = "d\u00eer/a b+c&<d>.txt", os.urandom(1000)
    stored = put(key, body, ContentType="text/x", Metadata={"Name": "v w"}, CacheControl="no-store", Tagging="a=1&b=%20")
    md5 = f'"{hashlib.md5(body).hexdigest()}"'
    found = s3.get_object(Bucket="bucket", Key=key, ChecksumMode="ENABLED")
    assert found["Body"].read() == body and stored["ETag"] == found["ETag"] == md5
    assert (found["ContentType"], found["Metadata"], found["CacheControl"]) == ("text/x", {"name": "v w"}, "no-store")
    assert found["ChecksumCRC32"] == stored["ChecksumCRC32"] and found["TagCount"] == 2
    assert s3.get_object_tagging(Bucket="bucket", Key=key)["TagSet"][1] == {"Key": "b", "Value": " "}
    assert gfs("cat", f"/bucket/{key}") == body
    head = s3.head_object(Bucket="bucket", Key=key)
    assert (head["ContentLength"], head["ETag"], head["Metadata"]) == (1000, md5, {"name": "v w"})

    assert get(key, Range="bytes=10-19") == body[10:20] and get(key, Range="bytes=-5") == body[-5:]
    refused("InvalidRange", get, key=key, Range="bytes=1000-")
    assert refused(304, get, key=key, IfNoneMatch=md5)["ResponseMetadata"]["HTTPStatusCode"] == 304
    refused("PreconditionFailed", get, key=key, IfMatch='"x"')
    refused("NoSuchKey", get, key="missing")
    refused("NoSuchKey", get, key="d\u00eer")
    refused(404, s3.head_object, Bucket="bucket", Key="missing")

    large = os.urandom(9 * MIB + 7)
    assert put("large", large)["ETag"] == f'"{hashlib.md5(large).hexdigest()}"' and get("large") == large
    assert get("large", Range=f"bytes={MIB - 1}-{3 * MIB}") == large[MIB - 1 : 3 * MIB + 1]
    assert put("empty")["ETag"] == '"d41d8cd98f00b204e9800998ecf8427e"' and get("empty") == b""

    # Another program changes the file: the old ETag is not valid any more.
    subprocess.run([os.environ["GFS_BIN"], "append", "/bucket/empty"], input=b"more", check=True, capture_output=True)
    assert get("empty") == b"more" and s3.head_object(Bucket="bucket", Key="empty")["ETag"].endswith('-1"')

    for bad in ["a//b", "/", "/../a", "a/../b", "x" * 256, ".gfs-uploads/x"]:
        refused("InvalidArgument", put, key=bad)
    refused("KeyIsDirectory", put, key="d\u00eer")
    refused("KeyIsDirectory", put, key="large/x")
    refused("BadDigest", put, key="bad", body=b"x", ContentMD5="AAAAAAAAAAAAAAAAAAAAAA==")
    refused("BadDigest", put, key="bad", body=b"x", ChecksumSHA256="AAAA")
    refused("NoSuchKey", get, key="bad")


def conditions():
    put("once", b"1", IfNoneMatch="*")
    refused("PreconditionFailed", put, key="once", body=b"2", IfNoneMatch="*")
    refused("NoSuchKey", put, key="never", body=b"2", IfMatch='"x"')
    for size in [10, 2 * MIB]:
        etag = put(f"unless-{size}", bytes(size), IfNoneMatch='"x"')["ETag"]
        refused("PreconditionFailed", put, key=f"unless-{size}", body=b"1" * size, IfNoneMatch=etag)
        assert put(f"unless-{size}", b"2" * size, IfNoneMatch='"x"')["ETag"] != etag
        s3.delete_object(Bucket="bucket", Key=f"unless-{size}")
    # Eight concurrent writers: only one may replace each version, whatever the size of the object.
    for size in [10, 2 * MIB]:
        won = []

        def write(number):
            for _ in range(5):
                seen = s3.get_object(Bucket="bucket", Key="once")
                seen["Body"].read()
                try:
                    put("once", bytes([number]) * size + os.urandom(8), IfMatch=seen["ETag"])
                    won.append(seen["ETag"])
                except ClientError as error:
                    assert error.response["Error"]["Code"] == "PreconditionFailed", error

        writers = [threading.Thread(target=write, args=[number]) for number in range(8)]
        [writer.start() for writer in writers]
        [writer.join() for writer in writers]
        assert len(won) == len(set(won)) >= 5, won
        winners = []

        def create(number):
            try:
                put(f"race-{size}", bytes([number]) * size, IfNoneMatch="*")
                winners.append(number)
            except ClientError as error:
                assert error.response["Error"]["Code"] == "PreconditionFailed", error

        writers = [threading.Thread(target=create, args=[number]) for number in range(8)]
        [writer.start() for writer in writers]
        [writer.join() for writer in writers]
        assert len(winners) == 1 and get(f"race-{size}")[0] == winners[0], winners


def lists():
    s3.create_bucket(Bucket="lists")
    names = ["a-b/x", "a-b.c", "a.txt", "a/x.y", "a/x/y", "a0", "b-/x", "b.", "b/1/x", "b/1/y", "b/2", "c\u0001"]
    names.append("\u00e9/\U0001f600")
    [put(name, bucket="lists") for name in names]
    names.sort(key=lambda name: name.encode())
    for page in [1, 2, 3, 1000]:
        assert keys("lists", PaginationConfig={"PageSize": page}) == names, page
        for prefix in ["a", "a-", "a/", "b/1", "b/1/", "zz", "a/x", ".", "c"]:
            wanted = [name for name in names if name.startswith(prefix)]
            assert keys("lists", Prefix=prefix, PaginationConfig={"PageSize": page}) == wanted, (prefix, page)
        for delimiter in ["/", "-", "x", "/x"]:
            for prefix in ["", "a", "b/"]:
                found = []
                pages = s3.get_paginator("list_objects").paginate(
                    Bucket="lists", Prefix=prefix, Delimiter=delimiter, PaginationConfig={"PageSize": page}
                )
                for one in pages:
                    found += [item["Key"] for item in one.get("Contents", [])]
                    found += [item["Prefix"] for item in one.get("CommonPrefixes", [])]
                wanted = set()
                for name in filter(lambda name: name.startswith(prefix), names):
                    end = name.find(delimiter, len(prefix))
                    wanted.add(name if end < 0 else name[: end + len(delimiter)])
                assert sorted(found) == sorted(wanted), (delimiter, prefix, page, found)
    for after in ["a", "a-b.c", "a/x.y", "b/1", "b/1/x", "b0", "\u00e9"]:
        wanted = [name for name in names if name.encode() > after.encode()]
        assert keys("lists", StartAfter=after) == wanted, after
    listed = s3.list_objects_v2(Bucket="lists", Prefix="a.txt")["Contents"][0]
    assert listed["ETag"] == '"d41d8cd98f00b204e9800998ecf8427e"' and listed["Size"] == 0

    deleted = s3.delete_objects(Bucket="lists", Delete={"Objects": [{"Key": name} for name in [*names, "none"]]})
    assert len(deleted["Deleted"]) == len(names) + 1 and not deleted.get("Errors")
    # The directories were deleted with their last objects, so the bucket is empty.
    s3.delete_bucket(Bucket="lists")


def directories():
    put("marked/")
    put("marked/x")
    assert keys(Prefix="marked") == ["marked/", "marked/x"] and get("marked/") == b""
    s3.delete_object(Bucket="bucket", Key="marked/x")
    assert keys(Prefix="marked") == ["marked/"]
    refused("PreconditionFailed", s3.delete_object, Bucket="bucket", Key="marked/", IfMatch='"other"')
    etag = s3.head_object(Bucket="bucket", Key="marked/")["ETag"]
    s3.delete_object(Bucket="bucket", Key="marked/", IfMatch=etag)
    assert keys(Prefix="marked") == []
    put("implied/by/last", b"x")
    s3.delete_object(Bucket="bucket", Key="implied/by/last")
    gfs("undelete", "/bucket/implied/by/last")
    assert get("implied/by/last") == b"x", "the directories that went with an object come back with it"
    put("again/x")
    for is_deleted in [False, True]:
        put("again/", Metadata={"mode": "700"}, Tagging="a=b")
        if is_deleted:
            s3.delete_object(Bucket="bucket", Key="again/")
        put("again/")
        found = s3.get_object(Bucket="bucket", Key="again/")
        assert found["Metadata"] == {} and "TagCount" not in found
    gfs("mkdir", "/bucket/made")
    put("made/x")
    s3.delete_object(Bucket="bucket", Key="made/x")
    assert gfs("ls", "-d", "/bucket/made")


def copies():
    source = {"Bucket": "bucket", "Key": "large"}
    s3.copy_object(Bucket="bucket", Key="copies/large", CopySource=source)
    assert get("copies/large") == get("large")
    assert s3.head_object(Bucket="bucket", Key="copies/large")["ETag"] == s3.head_object(**source)["ETag"]
    s3.copy_object(
        Bucket="bucket", Key="large", CopySource=source, MetadataDirective="REPLACE", Metadata={"a": "b"}, ContentType="x/y"
    )
    head = s3.head_object(**source)
    assert (head["Metadata"], head["ContentType"]) == ({"a": "b"}, "x/y") and head["ContentLength"] == 9 * MIB + 7
    refused("InvalidRequest", s3.copy_object, Bucket="bucket", Key="large", CopySource=source)
    refused("NoSuchKey", s3.copy_object, Bucket="bucket", Key="x", CopySource={"Bucket": "bucket", "Key": "missing"})


def parts():
    body = os.urandom(17 * MIB + 3)
    split = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB, max_concurrency=4)
    s3.upload_fileobj(io.BytesIO(body), "bucket", "parts/one", Config=split, ExtraArgs={"Metadata": {"a": "b"}})
    digests = b"".join(hashlib.md5(body[at : at + 5 * MIB]).digest() for at in range(0, len(body), 5 * MIB))
    head = s3.head_object(Bucket="bucket", Key="parts/one")
    assert head["ETag"] == f'"{hashlib.md5(digests).hexdigest()}-4"' and head["Metadata"] == {"a": "b"}
    assert get("parts/one") == body
    assert get("parts/one", PartNumber=2) == body[5 * MIB : 10 * MIB]

    # Parts may arrive out of order, have gaps in their numbers, be repeated, and differ in length.
    at = {"Bucket": "bucket", "Key": "parts/two"}
    upload = s3.create_multipart_upload(**at)["UploadId"]
    assert s3.list_multipart_uploads(Bucket="bucket")["Uploads"][0]["UploadId"] == upload
    lengths = {9: 100, 1: 5 * MIB, 4: 6 * MIB, 2: 5 * MIB}
    data = {number: os.urandom(length) for number, length in lengths.items()}
    send = lambda number, body: s3.upload_part(**at, UploadId=upload, PartNumber=number, Body=body)["ETag"]
    send(2, b"replaced later")
    etags = {number: send(number, body) for number, body in data.items()}
    assert [part["PartNumber"] for part in s3.list_parts(**at, UploadId=upload)["Parts"]] == [1, 2, 4, 9]
    chosen = [{"PartNumber": number, "ETag": etags[number]} for number in sorted(data)]
    complete = lambda parts: s3.complete_multipart_upload(**at, UploadId=upload, MultipartUpload={"Parts": parts})
    refused("InvalidPartOrder", complete, parts=chosen[::-1])
    refused("InvalidPart", complete, parts=[{"PartNumber": 3, "ETag": etags[1]}])
    refused("EntityTooSmall", complete, parts=[{"PartNumber": 9, "ETag": etags[9]}, {"PartNumber": 10, "ETag": send(10, b"")}])
    done = complete(chosen)
    assert get("parts/two") == b"".join(data[number] for number in sorted(data))
    assert complete(chosen)["ETag"] == done["ETag"], "a repeated request succeeds"

    upload = s3.create_multipart_upload(**at)["UploadId"]
    send(1, b"x")
    s3.upload_part_copy(
        **at, UploadId=upload, PartNumber=2, CopySource={"Bucket": "bucket", "Key": "parts/one"}, CopySourceRange="bytes=0-9"
    )
    s3.abort_multipart_upload(**at, UploadId=upload)
    refused("NoSuchUpload", send, number=2, body=b"x")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="bucket")


def signatures():
    url = s3.generate_presigned_url("get_object", Params={"Bucket": "bucket", "Key": "parts/one"}, ExpiresIn=60)
    assert len(urllib.request.urlopen(url).read()) == 17 * MIB + 3
    url = s3.generate_presigned_url("put_object", Params={"Bucket": "bucket", "Key": "signed"}, ExpiresIn=60)
    urllib.request.urlopen(urllib.request.Request(url, data=b"signed", method="PUT"))
    assert get("signed") == b"signed"
    for code, key in [("SignatureDoesNotMatch", os.environ["AWS_ACCESS_KEY_ID"]), ("InvalidAccessKeyId", "AKIAIOSFODNN7EXAMPLE")]:
        stranger = boto3.client("s3", aws_access_key_id=key, aws_secret_access_key="x" * 40)
        refused(code, stranger.list_objects_v2, Bucket="bucket")

    made = gfs("key", "create", "--read", "/bucket/parts", "--json").decode()
    made = json.loads(made)
    reader = boto3.client("s3", aws_access_key_id=made["key"], aws_secret_access_key=made["secret"])
    assert len(reader.get_object(Bucket="bucket", Key="parts/one")["Body"].read()) == 17 * MIB + 3
    found = reader.list_objects_v2(Bucket="bucket")["Contents"]
    assert [one["Key"] for one in found] == ["parts/one", "parts/two"]
    refused("AccessDenied", reader.get_object, Bucket="bucket", Key="large")
    refused("AccessDenied", reader.put_object, Bucket="bucket", Key="parts/three", Body=b"")
    refused("AccessDenied", reader.copy_object, Bucket="bucket", Key="x", CopySource="bucket/parts/one")
    assert made["secret"] not in gfs("key", "list").decode() and made["key"] in gfs("key", "list").decode()


def unsigned_headers():
    """The holder of a presigned URL can do only what was signed."""
    def send(method, url, *headers):
        connection = http.client.HTTPConnection("127.0.0.1", 21100)
        connection.putrequest(method, "/" + url.split("/", 3)[3])
        for name, value in [("content-length", "0"), *headers]:
            connection.putheader(name, value)
        connection.endheaders()
        return connection.getresponse().status

    def link(call, **parameters):
        return s3.generate_presigned_url(call, Params={"Bucket": "bucket", "Key": "avatar", **parameters})

    copy = ("x-amz-copy-source", "bucket/signed")
    claim = ("authorization", "AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host;x-amz-copy-source, Signature=0")
    for headers in [[copy], [copy, claim], [("x-amz-meta-a", "b")], [("x-amz-tagging", "a=b")]]:
        assert send("PUT", link("put_object"), *headers) == 403, headers
    request = AWSRequest("PUT", os.environ["AWS_ENDPOINT_URL"] + "/bucket/avatar")
    S3SigV4Auth(boto3.Session().get_credentials(), "s3", "gfs").add_auth(request)
    assert send("PUT", request.url, *request.headers.items(), copy) == 403
    refused("NoSuchKey", get, key="avatar")
    assert send("PUT", link("put_object"), ("content-type", "image/png")) == 200, "browsers send it"

    only_new = link("put_object", IfNoneMatch="*")
    assert send("PUT", only_new, ("if-none-match", "*")) == 412
    assert send("PUT", only_new, ("if-none-match", b"\xff"), ("if-none-match", "*")) == 403
    beginning, first = link("get_object", Key="signed", Range="bytes=0-1"), ("range", "bytes=0-1")
    assert send("GET", beginning, first) == send("GET", link("get_object", Key="signed"), first) == 206
    assert send("GET", beginning, first, ("if-range", '"other"')) == 403


def refusals():
    """What would be lost or unprotected if the gateway ignored it is refused, and nothing is changed."""
    put("guarded", b"kept")
    for method, name, headers in [
        ("PUT", "if-unmodified-since", {"if_unmodified_since": "Wed, 21 Oct 2015 07:28:00 GMT"}),
        ("PUT", "content-range", {"content_range": "bytes 4-5/6"}),
        ("PUT", "x-amz-object-lock-retain-until-date", {"x_amz_object_lock_retain_until_date": "2040-01-01T00:00:00Z"}),
        ("PUT", "x-amz-server-side-encryption-context", {"x_amz_server_side_encryption_context": "e30="}),
        ("PUT", "x-amz-checksum-xxhash64", {"x_amz_checksum_xxhash64": "AAAAAAAAAAA="}),
        ("DELETE", "if-none-match", {"if_none_match": '"x"'}),
        ("DELETE", "x-amz-if-match-size", {"x_amz_if_match_size": "9"}),
    ]:
        status, _, text = raw(method, "/bucket/guarded", b"lost" if method == "PUT" else b"", **headers)
        assert status in (400, 501) and name in text, (name, status, text)
    # s3s does not know these operations, and would store or delete the object itself.
    for method, path in [("PUT", "guarded?annotation="), ("DELETE", "guarded?annotation="), ("PUT", "guarded?partNumber=1")]:
        assert raw(method, f"/bucket/{path}", b"")[0] == 501, path
    body = "<Delete><Object><Key>guarded</Key><Size>4</Size></Object></Delete>"
    assert "<Code>NotImplemented</Code>" in raw("POST", "/bucket?delete=", body.encode())[2]
    listed = f"<Delete><Object><Key>listed</Key><ETag>{put('listed', b'x')['ETag']}</ETag><Size>1</Size></Object></Delete>"
    assert "<Deleted>" in raw("POST", "/bucket?delete=", listed.encode())[2]
    damaged = {"content_md5": "AAAAAAAAAAAAAAAAAAAAAA=="}
    assert "BadDigest" in raw("POST", "/bucket?delete=", body.replace("<Size>4</Size>", "").encode(), **damaged)[2]
    assert get("guarded") == b"kept"
    # A header in the query of a presigned URL counts like one that is sent.
    status, _, text = raw("PUT", "/bucket/guarded?x-amz-acl=public-read", b"lost")
    assert status == 400 and "x-amz-acl" in text, text
    assert raw("PUT", "/bucket/guarded?x-amz-meta-from=url", b"new")[0] == 200
    assert s3.head_object(Bucket="bucket", Key="guarded")["Metadata"] == {"from": "url"}
    accepted = {"x_amz_acl": "private", "x_amz_server_side_encryption": "AES256", "x_amz_storage_class": "GLACIER"}
    assert raw("PUT", "/bucket/guarded", b"kept", **accepted)[0] == 200


def conditional_copies():
    source = {"x_amz_copy_source": "bucket/guarded"}
    results = []
    copy = lambda key, **more: raw("PUT", f"/bucket/{key}", **source, **more)[0]
    writers = [threading.Thread(target=lambda: results.append(copy("copied", if_none_match="*"))) for _ in range(8)]
    [writer.start() for writer in writers]
    [writer.join() for writer in writers]
    assert sorted(results) == [200] + [412] * 7, results
    put("copied", b"changed")
    assert copy("copied", if_match='"d41d8cd98f00b204e9800998ecf8427e"') == 412 and get("copied") == b"changed"
    assert copy("never", if_match='"x"') == 404
    assert copy("copied", if_match=s3.head_object(Bucket="bucket", Key="copied")["ETag"]) == 200 and get("copied") == b"kept"
    put("folder/")
    assert raw("PUT", "/bucket/folder/", if_none_match="*")[0] == 412
    # The condition of the request that begins an upload holds until its end.
    begun = raw("POST", "/bucket/begun?uploads=", if_none_match="*")[2]
    upload = {"Bucket": "bucket", "Key": "begun", "UploadId": begun.partition("<UploadId>")[2].partition("<")[0]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    put("begun", b"first")
    refused("PreconditionFailed", s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": [part]})
    s3.abort_multipart_upload(**upload)


def names():
    """Names that XML can't contain change no others, whatever the client has asked for."""
    s3.create_bucket(Bucket="names")
    odd = ["a b/\u00e9+%20", "bell\u0007", "return\r", "two\r\u0002"]
    [put(name, bucket="names") for name in odd]
    text = raw("GET", "/names?list-type=2")[2]
    shown = [part.partition("</Key>")[0] for part in text.split("<Key>")[1:]]
    assert shown == ["a b/\u00e9+%20", "bell\ufffd", "return&#13;", "two&#13;\ufffd"], shown
    assert keys("names") == odd
    s3.delete_objects(Bucket="names", Delete={"Objects": [{"Key": name} for name in odd]})
    s3.delete_bucket(Bucket="names")


def owners():
    """New content keeps the owner and the mode of a file, but not the right to run as its owner."""
    large, copy = bytes(2 * MIB), {"x_amz_copy_source": "bucket/guarded"}
    for change in [lambda: put("owned", b"x"), lambda: put("owned", large), lambda: raw("PUT", "/bucket/owned", **copy)]:
        put("owned")
        gfs("chown", "1000:100", "/bucket/owned")
        gfs("chmod", "6750", "/bucket/owned")
        change()
        found = json.loads(gfs("--json", "stat", "/bucket/owned"))
        assert (int(str(found["mode"]), 8), found["owner"], found["group"]) == (0o750, 1000, 100), found


def slow_clients():
    """Clients that don't read stop no others, and keep what they read although it is deleted for good."""
    large = os.urandom(MIB) * 24
    put("slow", large)
    many = boto3.client("s3", config=Config(retries={"total_max_attempts": 1}, max_pool_connections=60))
    read_at_once = many.get_object(Bucket="bucket", Key="slow", Range=f"bytes=1-{16 * MIB}")["Body"]
    held = [many.get_object(Bucket="bucket", Key="slow")["Body"] for _ in range(50)]
    put("quick", large)
    assert get("quick") == large
    # Wait until the chunk of a file that nobody holds is gone.
    chunks = lambda: json.loads(gfs("--json", "cluster", "status"))["chunks"]
    put("witness", large)
    before = chunks()
    gfs("rm", "/bucket/slow", "/bucket/witness")
    gfs("trash", "empty", "/bucket")
    while chunks() >= before:
        time.sleep(0.1)
    assert held[0].read() == large and held[-1].read() == large
    assert read_at_once.read() == large[1 : 16 * MIB + 1]
    [body.close() for body in held]

    # Uploads that have stopped halfway keep their memory, and others go on.
    url = s3.generate_presigned_url("put_object", Params={"Bucket": "bucket", "Key": "half"}).split("/", 3)[3]
    head = f"PUT /{url} HTTP/1.1\r\nhost: 127.0.0.1:21100\r\ncontent-length: {8 * MIB}\r\n\r\n".encode()
    halves = [socket.create_connection(("127.0.0.1", 21100)) for _ in range(60)]
    [half.sendall(head + b"x" * MIB) for half in halves]
    many.put_object(Bucket="bucket", Key="quick", Body=large)
    assert get("quick") == large
    [half.close() for half in halves]


def files():
    """Directories and links of other programs."""
    s3.create_bucket(Bucket="files")
    gfs("mkdir", "-p", "/files/empty/deeper", "/elsewhere/in")
    subprocess.run([os.environ["GFS_BIN"], "put", "-q", "-", "/elsewhere/in/page.html"], input=b"x", check=True)
    prefixes = lambda: [one["Prefix"] for one in s3.list_objects_v2(Bucket="files", Delimiter="/").get("CommonPrefixes", [])]
    assert prefixes() == []
    gfs("ln", "-s", "/elsewhere", "/files/link")
    gfs("ln", "-s", "/", "/files/loop")
    assert prefixes() == ["link/"] and keys("files") == ["link/in/page.html"]
    at = {"Bucket": "files", "Key": "link/in/page.html"}
    head = s3.head_object(**at)
    assert head["ContentType"] == "text/html"
    gfs("chmod", "600", "/elsewhere/in/page.html")
    assert s3.head_object(**at)["ETag"] == head["ETag"], "the content is the same"
    refused("KeyIsBehindLink", s3.delete_object, **at)
    errors = s3.delete_objects(Bucket="files", Delete={"Objects": [{"Key": at["Key"]}, {"Key": "none"}]})["Errors"]
    assert [error["Code"] for error in errors] == ["KeyIsBehindLink"] and get(at["Key"], bucket="files") == b"x"
    refused("BucketNotEmpty", s3.delete_bucket, Bucket="files")
    gfs("rm", "/files/link", "/files/loop")
    s3.delete_bucket(Bucket="files")


def other_writers():
    """Headers end with the content that they describe. A file that is written in place keeps its tags."""
    at = {"Bucket": "bucket", "Key": "page.html"}
    Path("text").write_text("new")
    for write in [("append", "/bucket/page.html", "text"), ("put", "-f", "text", "/bucket/page.html"),
                  ("truncate", "--size", "1", "/bucket/page.html")]:
        put("page.html", b"old", ContentEncoding="gzip", ContentType="x/y", Metadata={"md5": "old"}, Tagging="a=b")
        gfs("chmod", "640", "/bucket/page.html")
        assert s3.head_object(**at)["Metadata"] == {"md5": "old"}
        gfs(*write)
        s3.copy_object(Bucket="bucket", Key="copy.html", CopySource=at)
        for key in ["page.html", "copy.html"]:
            found = s3.get_object(Bucket="bucket", Key=key)
            assert (found["Metadata"], found["ContentType"], found.get("ContentEncoding")) == ({}, "text/html", None), write
            assert write[0] == "put" or found["TagCount"] == 1
        s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", Metadata={"md5": "new"})
        assert s3.head_object(**at)["Metadata"] == {"md5": "new"}


def details():
    path, headers = "/bucket/detail.css", {"content_type": "text/css", "cache_control": "max-age=5", "expires": "0"}
    etag = raw("PUT", path, b"0123456789", **headers, x_amz_tagging="a=1")[1]["etag"]
    status, headers, _ = raw("GET", path, if_none_match=etag)
    assert (status, headers["etag"], headers["cache-control"], headers["content-type"]) == (304, etag, "max-age=5", None)
    assert raw("GET", path, range="bytes=2-", if_range=etag)[::2] == (206, "23456789")
    assert raw("GET", path, range="bytes=2-", if_range='"other"')[::2] == (200, "0123456789")
    assert raw("GET", path, range="bytes=5-2")[::2] == (200, "0123456789")
    status, headers, _ = raw("HEAD", path, range="bytes=1-2")
    assert (status, headers["content-length"], headers["expires"], headers["x-amz-tagging-count"]) == (206, "2", "0", "1")
    status, headers, text = raw("GET", "/bucket/none")
    assert f"<RequestId>{headers['x-amz-request-id']}</RequestId>" in text
    assert "lower-case" in raw("GET", "/My_Bucket")[2]
    listed = s3.list_objects_v2(Bucket="bucket", Prefix="detail.css")["Contents"][0]
    assert listed["LastModified"] == s3.head_object(Bucket="bucket", Key="detail.css")["LastModified"]


def tags_and_acls():
    bucket, tags = {"Bucket": "tagged"}, [{"Key": "team", "Value": "web"}]
    s3.create_bucket(**bucket)
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": tags})
    many = lambda count, value: {"TagSet": [{"Key": str(number), "Value": value} for number in range(count)]}
    refused("InvalidTag", s3.put_bucket_tagging, **bucket, Tagging=many(51, ""))
    refused("InvalidRequest", s3.put_bucket_tagging, **bucket, Tagging=many(20, "x" * 200))
    assert s3.get_bucket_tagging(**bucket)["TagSet"] == tags
    s3.delete_bucket_tagging(**bucket)
    refused("NoSuchTagSet", s3.get_bucket_tagging, **bucket)

    put("a", bucket="tagged")
    acl = {name: s3.get_bucket_acl(**bucket)[name] for name in ("Owner", "Grants")}
    public = {"Grantee": {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}, "Permission": "READ"}
    for call, target in [(s3.put_bucket_acl, bucket), (s3.put_object_acl, {**bucket, "Key": "a"})]:
        call(**target, ACL="private")
        call(**target, AccessControlPolicy=acl)
        refused("AccessControlListNotSupported", call, **target, ACL="public-read")
        for grants in ([], [public], acl["Grants"] + [public]):
            refused("NotImplemented", call, **target, AccessControlPolicy={**acl, "Grants": grants})
    refused("NoSuchKey", s3.put_object_acl, **bucket, Key="missing", ACL="private")


def new_buckets_keep_their_tags():
    def create(name, *elements, **headers):
        body = f"<CreateBucketConfiguration>{''.join(elements)}</CreateBucketConfiguration>"
        return raw("PUT", f"/{name}", body.encode(), **headers)

    tags = lambda names, value: f"<Tags>{''.join(f'<Tag><Key>{name}</Key><Value>{value}</Value></Tag>' for name in names)}</Tags>"
    assert create("labelled", "<LocationConstraint>eu-west-1</LocationConstraint>", tags("a", "b &amp; c"))[0] == 200
    assert create("labelled", tags("x", "y"))[0] == 409
    assert s3.get_bucket_tagging(Bucket="labelled")["TagSet"] == [{"Key": "a", "Value": "b & c"}]
    assert create("unlabelled", "<LocationConstraint/><Tags/>")[0] == 200
    for element, text in [
        (tags("aa", ""), "InvalidTag"),
        (tags(range(20), "x" * 200), "InvalidRequest"),
        ("<Location><Type>AvailabilityZone</Type></Location>", "the element Location of"),
    ]:
        for headers in ({}, {"x_amz_bucket_object_lock_enabled": "true"}):
            assert text in create("refused", element, **headers)[2], text
            refused(404, s3.head_bucket, Bucket="refused")

    everything = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}
    no_tags = {**everything, "Effect": "Deny", "Action": "s3:PutBucketTagging"}
    Path("policy.json").write_text(json.dumps({"Statement": [everything, no_tags]}))
    key = json.loads(gfs("key", "create", "--json", "--policy", "policy.json"))
    key = Credentials(key["key"], key["secret"])
    assert "s3:PutBucketTagging" in create("refused", tags("a", "b"), key=key)[2]
    assert create("refused", key=key)[0] == 200


def signatures_may_have_their_time_in_date():
    # With this header botocore sends no x-amz-date.
    assert raw("PUT", "/bucket/dated", b"x", Date="now")[0] == 200 and get("dated") == b"x"


def settings():
    """Starts another gateway, whose buckets are in subdomains, with a port for metrics and few connections."""
    gfs("mkdir", "/second")
    flags = ["--root", "/second", "--domain", "s3.test", "--metrics", "127.0.0.1:21201", "--connections", "8"]
    gateway = subprocess.Popen([os.environ["GFS_BIN"], "gateway", "--s3", "127.0.0.1:21200", *flags])
    health = lambda path: urllib.request.urlopen(f"http://127.0.0.1:21201{path}").read().decode()
    for _ in range(300):
        try:
            assert health("/healthz") == "ok\n"
            break
        except urllib.error.URLError:
            time.sleep(0.1)

    # All names below s3.test are addresses of this machine.
    resolve = socket.getaddrinfo
    socket.getaddrinfo = lambda host, *more, **named: resolve(
        "127.0.0.1" if str(host).endswith("s3.test") else host, *more, **named
    )
    inside = Config(s3={"addressing_style": "virtual"}, retries={"max_attempts": 1})
    second = boto3.client("s3", endpoint_url="http://s3.test:21200", config=inside)
    second.create_bucket(Bucket="photos")
    second.put_object(Bucket="photos", Key="a/b", Body=b"x")
    assert gfs("cat", "/second/photos/a/b") == b"x"
    url = second.generate_presigned_url("get_object", Params={"Bucket": "photos", "Key": "a/b"})
    assert url.startswith("http://photos.s3.test:21200/a/b?") and urllib.request.urlopen(url).read() == b"x"
    assert 'gfs_s3_request_seconds_count{operation="PutObject",status="200"} 1\n' in health("/metrics")

    held = [socket.create_connection(("127.0.0.1", 21200)) for _ in range(9)]
    # The gateway keeps the other connections for a minute, so the answer has not waited for one of them.
    held[-1].settimeout(30)
    assert held[-1].recv(100).startswith(b"HTTP/1.1 503 "), "connections above the limit are refused at once"
    [one.close() for one in held]
    gateway.terminate()
    assert gateway.wait() == 0


more = [unsigned_headers, refusals, conditional_copies, names, owners, slow_clients, files, other_writers, details]
more += [new_buckets_keep_their_tags, signatures_may_have_their_time_in_date]
for test in [buckets, objects, conditions, lists, directories, copies, parts, signatures, *more, tags_and_acls, settings]:
    test()
    print("ok:", test.__name__, flush=True)
