# needs: boto3
"""Tests what web applications need, without a browser: URLs and forms as boto3 signs them, CORS, and declared encryption."""
import base64
import hashlib
import http.client
import json
import os
import re
import socket
import subprocess
import time
import urllib.parse
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

MIB = 1 << 20
LARGE_MIB = int(os.environ.get("FORM_MIB", "128"))
APP = "https://app.test"
FORM = {"content-type": "multipart/form-data; boundary=BOUNDARY"}
END = b"\r\n--BOUNDARY--\r\n"
SECOND_PORT = 21200
# Without a region, boto3 signs URLs and forms with version 2.
del os.environ["AWS_DEFAULT_REGION"]
s3 = boto3.client("s3")
v4 = boto3.client("s3", config=Config(signature_version="s3v4"))


def gfs(*arguments):
    return subprocess.run([os.environ["GFS_BIN"], *arguments], check=True, capture_output=True, text=True).stdout


def send(method, url, body=None, headers=None):
    """Sends the whole body before it reads, like a browser. All hosts are this machine."""
    url = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection("127.0.0.1", url.port)
    connection.request(method, url.path + (url.query and f"?{url.query}"), body, {"host": url.netloc, **(headers or {})})
    answer = connection.getresponse()
    answer.text = answer.read().decode(errors="replace")
    answer.outcome = next(iter(re.findall("<Code>(.*)</Code>", answer.text)), answer.status)
    return answer


def link(call, key="linked", client=s3, **more):
    return client.generate_presigned_url(call, Params={"Bucket": "bucket", "Key": key, **more})


def head_of(fields, name="a.txt"):
    parts = [f'name="{field}"\r\n\r\n{value}\r\n' for field, value in fields.items()]
    parts.append(f'name="file"; filename="{name}"\r\n\r\n')
    return "".join(f"--BOUNDARY\r\nContent-Disposition: form-data; {part}" for part in parts).encode()


def post(form, content, headers=None, **fields):
    return send("POST", form["url"], head_of({**form["fields"], **fields}) + content + END, {**FORM, **(headers or {})})


def preflight(url, method, origin=APP, headers=""):
    asked = {"origin": origin, "access-control-request-method": method, "access-control-request-headers": headers}
    return send("OPTIONS", url, headers=asked)


def allowed_origin(answer):
    assert "Origin" in answer.headers["vary"]
    return answer.headers["access-control-allow-origin"]


def code_of(call, **parameters):
    try:
        call(**{"Bucket": "bucket", **parameters})
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def content_of(key):
    return s3.get_object(Bucket="bucket", Key=key)["Body"].read()


def wait_for(what, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain: {what}"
        time.sleep(0.1)


def urls_of_version_2_do_what_was_signed():
    key = "d\u00eer/a b+c&~(1).txt"
    url = link("put_object", key, ContentType="text/x", Metadata={"by": "a b"}, Tagging="a=1")
    assert "AWSAccessKeyId=" in url
    for headers in [{"content-type": "text/html"}, {"x-amz-copy-source": "bucket/other"}, {"x-amz-meta-by": "c"}]:
        assert send("PUT", url, b"no", headers).outcome == "SignatureDoesNotMatch", headers
    assert send("PUT", f"{url}&legal-hold", b"no").outcome == "InvalidRequest"
    assert send("PUT", url, b"yes").outcome == 200
    found = s3.get_object(Bucket="bucket", Key=key)
    assert (found["ContentType"], found["Metadata"], found["TagCount"]) == ("text/x", {"by": "a b"}, 1)
    saved = 'attachment; filename="a&b.txt"'
    answer = send("GET", link("get_object", key, ResponseContentDisposition=saved))
    assert (answer.text, answer.headers["content-disposition"]) == ("yes", saved)
    assert send("HEAD", link("head_object", key)).outcome == 200
    assert send("DELETE", link("get_object", key)).outcome == "SignatureDoesNotMatch"
    assert send("DELETE", link("delete_object", key)).outcome == 204
    for seconds in [-1, 8 * 86400]:
        url = s3.generate_presigned_url("get_object", Params={"Bucket": "bucket", "Key": key}, ExpiresIn=seconds)
        assert send("GET", url).outcome == "AccessDenied"


def forms_store_their_fields():
    tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b c</Value></Tag></TagSet></Tagging>"
    fields = {"Content-Type": "text/x", "x-amz-meta-name": "${filename}", "tagging": tags, "success_action_status": "201"}
    for client, content in [(s3, b"small"), (v4, os.urandom(3 * MIB)), (v4, b"")]:
        form = client.generate_presigned_post("bucket", "in/${filename}", fields, [dict([one]) for one in fields.items()])
        checksum = base64.b64encode(hashlib.sha256(content).digest()).decode()
        answer = post(form, content, **{"x-amz-checksum-sha256": checksum})
        assert answer.outcome == 201 and "<Key>in/a.txt</Key>" in answer.text, answer.text
        found = s3.get_object(Bucket="bucket", Key="in/a.txt", ChecksumMode="ENABLED")
        assert (found["Body"].read(), found["ETag"], found["ChecksumSHA256"]) == (content, answer.headers["etag"], checksum)
        assert (found["ContentType"], found["Metadata"], found["TagCount"]) == ("text/x", {"name": "a.txt"}, 1)


def forms_of_version_2_may_have_fields_of_version_4():
    fields = {"x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-credential": "20300101/us-east-1/s3/aws4_request"}
    form = s3.generate_presigned_post("bucket", "mixed", fields, [dict([one]) for one in fields.items()])
    assert [post(form, b"x", signature="AAAA").outcome, post(form, b"x").outcome] == ["SignatureDoesNotMatch", 204]


def failed_forms_publish_nothing():
    s3.put_object(Bucket="bucket", Key="kept", Body=b"old")
    conditions = [["content-length-range", 2 * MIB, 3 * MIB], ["starts-with", "$acl", ""]]
    form = v4.generate_presigned_post("bucket", "kept", Conditions=conditions)
    for code, length, fields in [
        ("EntityTooSmall", 1, {}),
        ("EntityTooSmall", 2 * MIB - 1, {}),
        ("EntityTooLarge", 3 * MIB + 1, {}),
        # More than the kernel's buffers take: the answer is lost unless the gateway reads on.
        ("EntityTooLarge", 40 * MIB, {}),
        ("AccessDenied", 2 * MIB, {"key": "other"}),
        ("AccessControlListNotSupported", 2 * MIB, {"acl": "public-read"}),
        ("BadDigest", 2 * MIB, {"x-amz-checksum-crc32": "AAAAAA=="}),
    ]:
        assert post(form, b"x" * length, **fields).outcome == code, (code, length)
    # Once the whole request has arrived without its last boundary, and once the connection ends.
    half = head_of(form["fields"]) + b"x" * (2 * MIB + 9)
    assert send("POST", form["url"], half, FORM).outcome == "MalformedPOSTRequest"
    with socket.create_connection(("127.0.0.1", 21100)) as cut:
        headers = f"host: a\r\ncontent-type: {FORM['content-type']}\r\ncontent-length: {len(half) + 99}"
        cut.sendall(f"POST /bucket HTTP/1.1\r\n{headers}\r\n\r\n".encode() + half)
        cut.shutdown(socket.SHUT_WR)
        assert not cut.recv(12).startswith(b"HTTP/1.1 2")
    wait_for("hidden files are removed", lambda: "put-" not in gfs("ls", "/bucket/.gfs-uploads"))

    made = json.loads(gfs("key", "create", "--write", "/bucket/in", "--json"))
    limited = boto3.client("s3", aws_access_key_id=made["key"], aws_secret_access_key=made["secret"])
    anywhere = limited.generate_presigned_post("bucket", "${filename}")
    outcomes = [post(anywhere, b"new", key=key).outcome for key in ["kept", "in/../kept", "in/b"]]
    assert outcomes == ["AccessDenied", "InvalidArgument", 204], outcomes
    assert post({"url": form["url"], "fields": {"key": "kept"}}, b"new").outcome == "AccessDenied"
    assert content_of("kept") == b"old"


def only_signed_requests_need_no_rule():
    website = {"origin": APP}
    assert allowed_origin(preflight(link("put_object"), "PUT", headers="content-type")) == APP
    stored = send("PUT", link("put_object"), b"x", website)
    assert allowed_origin(stored) == APP and "etag" in stored.headers["access-control-expose-headers"]
    missing = link("get_object", Bucket="missing")
    for status, answer in [
        (304, send("GET", link("get_object"), headers={**website, "if-none-match": stored.headers["etag"]})),
        (403, send("PUT", link("get_object"), b"x" * 40 * MIB, website)),
        (200, preflight(missing, "GET")),
        (404, send("GET", missing, headers=website)),
        (403, post(s3.generate_presigned_post("bucket", "a"), b"x", website, key="b")),
    ]:
        assert (answer.status, allowed_origin(answer)) == (status, APP)
    unsigned = link("get_object").split("?")[0]
    for answer in [preflight(unsigned, "PUT"), send("GET", unsigned, headers=website), send("GET", link("get_object"))]:
        assert allowed_origin(answer) is None


def rules_decide_for_their_bucket():
    rule = {"AllowedOrigins": ["https://*.test"], "AllowedMethods": ["PUT"], "AllowedHeaders": ["x-amz-*"], "MaxAgeSeconds": 9}
    s3.put_bucket_cors(Bucket="bucket", CORSConfiguration={"CORSRules": [rule]})
    assert s3.get_bucket_cors(Bucket="bucket")["CORSRules"] == [rule]
    url = link("put_object")
    answer = preflight(url, "PUT", headers="x-amz-acl")
    assert (allowed_origin(answer), answer.headers["access-control-max-age"]) == (APP, "9")
    for answer in [preflight(url, "GET"), preflight(url, "PUT", "https://a.example"), preflight(url, "PUT", headers="range")]:
        assert (answer.outcome, allowed_origin(answer)) == ("AccessForbidden", None)
    by_host = f"http://bucket.s3.test:{SECOND_PORT}/missing/a"
    wait_for("the other gateway has the rule", lambda: preflight(by_host, "GET").status == 403)
    assert preflight(by_host, "PUT").status == 200

    unknown = "<CORSConfiguration><Rule><AllowedOrigin>*</AllowedOrigin></Rule></CORSConfiguration>"
    url = v4.generate_presigned_url("delete_bucket_cors", Params={"Bucket": "bucket"}, HttpMethod="PUT")
    assert send("PUT", url, unknown).outcome == "NotImplemented"
    s3.delete_bucket_cors(Bucket="bucket")
    assert code_of(s3.get_bucket_cors) == "NoSuchCORSConfiguration"
    wait_for("--cors all allows unsigned requests", lambda: allowed_origin(preflight(by_host, "GET")) == APP)


def policies_decide_about_forms():
    s3.create_bucket(Bucket="public")
    statements = [
        {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": "arn:aws:s3:::public/in/*"},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::public/*.txt"},
    ]
    s3.put_bucket_policy(Bucket="public", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    signed = s3.generate_presigned_post("public", "in/${filename}")
    assert [post(signed, b"x").outcome, post(signed, b"x", key="in/b").outcome] == ["AccessDenied", 204]
    assert send("PUT", link("put_object", "in/a.txt", Bucket="public"), b"x").outcome == "AccessDenied"
    unsigned, website = {"url": signed["url"], "fields": {}}, {"origin": APP}
    assert post(unsigned, b"x", key="out").outcome == "AccessDenied"
    stored = post(unsigned, b"public", website, key="in/c")
    assert (stored.outcome, allowed_origin(stored)) == (204, None)
    # No pretended signature lets a website read a public object.
    url = f"{signed['url']}/in/c"
    read = send("GET", url, headers=website)
    assert (read.text, allowed_origin(read)) == ("public", None)
    for query, headers in [("?Signature=", {}), ("?X-Amz-Signature=", {}), ("", {"authorization": ""}), ("", {"authorization": "\xe9"})]:
        assert send("GET", url + query, headers={**website, **headers}).status in (400, 403), (query, headers)


def large_settings_are_refused():
    rule = {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}
    for count, code in [(101, "MalformedXML"), (5000, "MaxMessageLengthExceeded")]:
        assert code_of(s3.put_bucket_cors, CORSConfiguration={"CORSRules": [rule] * count}) == code
    for length, code in [(MIB, "MalformedPolicy"), (5 * MIB, "MaxMessageLengthExceeded")]:
        assert code_of(s3.put_bucket_policy, Policy="[" * length) == code


def buckets_may_be_subdomains():
    config = Config(s3={"addressing_style": "virtual"})
    by_host = boto3.client("s3", endpoint_url=f"http://s3.test:{SECOND_PORT}", config=config)
    answer = post(by_host.generate_presigned_post("bucket", "by/host"), b"host")
    assert answer.headers["location"] == f"http://bucket.s3.test:{SECOND_PORT}/by/host", answer.text
    assert send("GET", link("get_object", "by/host", by_host)).text == "host"


def encryption_is_confirmed_only_if_declared():
    def setting(algorithm):
        rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}, "BucketKeyEnabled": False}]
        return {"ServerSideEncryptionConfiguration": {"Rules": rules}}

    missing = "ServerSideEncryptionConfigurationNotFoundError"
    assert code_of(s3.put_bucket_encryption, **setting("AES256")) == "NotImplemented"
    assert code_of(second.put_bucket_encryption, **setting("aws:kms")) == "NotImplemented"
    second.put_bucket_encryption(Bucket="bucket", **setting("AES256"))
    assert setting("AES256").items() <= second.get_bucket_encryption(Bucket="bucket").items()
    assert code_of(s3.get_bucket_encryption) == missing
    for client, confirmed in [(s3, None), (second, "AES256")]:
        stored = client.put_object(Bucket="bucket", Key="a", ServerSideEncryption="AES256")
        for answer in [stored, client.head_object(Bucket="bucket", Key="a")]:
            assert answer.get("ServerSideEncryption") == confirmed
    second.delete_bucket_encryption(Bucket="bucket")
    assert code_of(second.get_bucket_encryption) == missing


def large_form_fits_into_the_memory():
    def peak_mib():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{gateway.pid}/status").read_text())[1]) >> 10

    gfs("set", "/bucket", "replication=1")
    before, form = peak_mib(), second.generate_presigned_post("bucket", "large")
    pieces = [head_of(form["fields"]), *[os.urandom(MIB)] * LARGE_MIB, END]
    assert send("POST", form["url"], iter(pieces), FORM).outcome == 204
    assert s3.head_object(Bucket="bucket", Key="large")["ContentLength"] == LARGE_MIB * MIB
    assert peak_mib() - before < 64, (before, peak_mib())


def second_gateway_listens():
    assert gateway.poll() is None, Path("logs/second.log").read_text()
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", SECOND_PORT)) == 0


Path("second.toml").write_text('domain = "s3.test"\ncors = "all"\ndisks-encrypted = true\nmemory = "20MiB"\n')
with open("logs/second.log", "w") as log:
    command = [os.environ["GFS_BIN"], "gateway", "--s3", f"127.0.0.1:{SECOND_PORT}", "--config", "second.toml"]
    gateway = subprocess.Popen(command, stderr=log)
try:
    wait_for("the second gateway listens", second_gateway_listens)
    second = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{SECOND_PORT}")
    for test in [
        urls_of_version_2_do_what_was_signed,
        forms_store_their_fields,
        forms_of_version_2_may_have_fields_of_version_4,
        failed_forms_publish_nothing,
        only_signed_requests_need_no_rule,
        rules_decide_for_their_bucket,
        policies_decide_about_forms,
        large_settings_are_refused,
        buckets_may_be_subdomains,
        encryption_is_confirmed_only_if_declared,
        large_form_fits_into_the_memory,
    ]:
        test()
        print("ok:", test.__name__, flush=True)
finally:
    gateway.terminate()
    gateway.wait()
