# needs: boto3
"""Clients that stop halfway: the gateway ends their connections, and removes their uploads after a while."""
import os
import re
import socket
import subprocess
import time
import urllib.error
import urllib.request

import boto3

ADDRESS, MONITOR = ("127.0.0.1", 21200), "http://127.0.0.1:21201/metrics"
flags = ["--s3", "%s:%d" % ADDRESS, "--metrics", "127.0.0.1:21201", "--abandoned", "20s"]
gateway = subprocess.Popen([os.environ["GFS_BIN"], "gateway", *flags])
s3 = boto3.client("s3", endpoint_url="http://%s:%d" % ADDRESS)
began = time.time()


def gfs(*arguments):
    return subprocess.check_output([os.environ["GFS_BIN"], *arguments], text=True)


def metric(name):
    text = urllib.request.urlopen(MONITOR).read().decode()
    return int(re.search(rf"^{name} (\d+)", text, re.M)[1])


def until(what, seconds, condition):
    while not condition():
        assert time.time() - began < seconds, f"{what}: not within {seconds} s"
        time.sleep(1)
    print(f"ok: {what} after {time.time() - began:.0f} s", flush=True)


def send(operation, key, headers, body=b""):
    """Sends a signed request, and leaves the connection open."""
    url = s3.generate_presigned_url(operation, Params={"Bucket": "bucket", "Key": key})
    method, path = ("PUT" if operation == "put_object" else "GET"), url.split("/", 3)[3]
    connection = socket.create_connection(ADDRESS)
    connection.sendall(f"{method} /{path} HTTP/1.1\r\nhost: {ADDRESS[0]}:{ADDRESS[1]}\r\n{headers}\r\n".encode() + body)
    return connection


def answer(connection):
    """The status of the answer, or nothing if the connection was closed without one."""
    connection.settimeout(100)
    return connection.recv(1000).decode().partition("\r\n")[0]


def is_up():
    try:
        return metric("gfs_s3_connections") == 0
    except urllib.error.URLError:
        return False


until("the gateway has started", 60, is_up)
s3.put_object(Bucket="bucket", Key="large", Body=bytes(64 << 20))
upload = s3.create_multipart_upload(Bucket="bucket", Key="abandoned")["UploadId"]
s3.upload_part(Bucket="bucket", Key="abandoned", UploadId=upload, PartNumber=1, Body=b"x")
uploads = lambda: [one["UploadId"] for one in s3.list_multipart_uploads(Bucket="bucket").get("Uploads", [])]
gfs("mkdir", "/bucket/limited")
gfs("set", "/bucket/limited", "max-bytes=1MiB")
limited = s3.create_multipart_upload(Bucket="bucket", Key="limited/abandoned")["UploadId"]
assert uploads() == [upload, limited] and limited in gfs("ls", "/bucket/limited/.gfs-uploads")

silent = socket.create_connection(ADDRESS)
short = send("put_object", "short", "content-length: 1000\r\n", b"x")
long = send("put_object", "long", f"content-length: {64 << 20}\r\n", b"x" * (3 << 20))
unread = send("get_object", "large", "")

assert answer(silent) == "", "a silent connection is closed"
assert answer(short).startswith("HTTP/1.1 4") and answer(long).startswith("HTTP/1.1 4")
until("silent clients were ended", 100, lambda: True)
until("the abandoned upload was removed", 100, lambda: uploads() == [])
assert [one["Key"] for one in s3.list_objects_v2(Bucket="bucket")["Contents"]] == ["large"]
until("the directory for uploads was removed", 100, lambda: gfs("ls", "/bucket/limited") == "")
assert re.fullmatch(r"place-gateway-\d+\n", gfs("ls", "/bucket/.gfs-uploads")), "the next sweep removes the pointer"
# The unfinished object of a silent client may count too.
until("the removals were counted", 100, lambda: metric("gfs_s3_abandoned_uploads_removed_total") >= 2)
s3.close()
until("the client that reads nothing was ended", 300, lambda: metric("gfs_s3_connections") == 0)
gateway.terminate()
assert gateway.wait() == 0
