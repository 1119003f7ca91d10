# conda: minio-server=2025.01.20.14.49.07 minio-client=2025.08.13.08.35.41 python boto3
"""Runs the commands of docs/from-minio.md against a real MinIO, while a program writes to it."""
import atexit
import itertools
import json
import os
import re
import subprocess
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import boto3

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/from-minio.md").read_text()
ALIASES, MAKE, COPY, REPAIR, SETTINGS, VERIFY = re.findall(r"```sh\n(.*?)```", PAGE.split("## Move the data")[1], re.S)
KEY, SECRET, OLD_PORT, NEW_PORT = "minio-admin", "choose-a-secret", 9000, 9100


def unsigned_status(port: int, path: str, method: str = "GET") -> int:
    try:
        return int(urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/{path}", method=method)).status)
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


def start(port: int, *command: str) -> Any:
    variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with open(f"{port}.log", "w") as log:
        server = subprocess.Popen([*command, "--address", f"127.0.0.1:{port}"], env=os.environ | variables, stdout=log, stderr=log)
    atexit.register(server.wait)
    atexit.register(server.terminate)
    deadline = time.monotonic() + 120
    while unsigned_status(port, "minio/health/cluster") != 200:
        assert server.poll() is None and time.monotonic() < deadline, Path(f"{port}.log").read_text()
        time.sleep(0.2)
    return boto3.client("s3", "us-east-1", endpoint_url=f"http://127.0.0.1:{port}", aws_access_key_id=KEY, aws_secret_access_key=SECRET)


def shell(commands: str, *wanted: str, code: int = 0) -> str:
    script = f'gfs() {{ GFS_TOKEN_FILE=gfs-data/token "$GFS_BIN" "$@"; }}\n{commands}'
    done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == code and all(part in done.stdout for part in wanted), f"{commands}\n{wanted}\n{done.stdout}"
    return done.stdout


def retention(mode: str, **period: int) -> dict[str, Any]:
    return {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": datetime.now(timezone.utc) + timedelta(**period)}


def fill_minio() -> None:
    shell("""mc mb --with-versioning old/photos; mc anonymous set download old/photos/open/
        mc ilm rule add --prefix tmp/ --expire-days 7 old/photos
        mc mb --with-lock old/archive; mc retention set --default governance 30d old/archive""")
    for key in ("open/logo", "private/contract", "private/contract", "replaced", "retagged", "deleted", "a b+é%", "photo"):
        old.put_object(Bucket="photos", Key=key, Body=os.urandom(100), Tagging="state=new", Metadata={"order-id": "7"})
    old.put_object(Bucket="photos", Key="large", Body=os.urandom(20 << 20), Expires=datetime(2040, 1, 1), CacheControl="no-cache")
    shell("echo text >note; mc cp --attr 'name=Zoë;Content-Disposition=é' note old/photos/accents")
    old.put_object(Bucket="archive", Key="a-ended", Body=b"1", **retention("GOVERNANCE", seconds=3))
    old.put_object(Bucket="archive", Key="folder/")
    old.put_object(Bucket="archive", Key="long", Body=b"2", **retention("COMPLIANCE", days=7000))
    old.put_object(Bucket="archive", Key="held", Body=b"3", ObjectLockLegalHoldStatus="ON")
    old.put_object(Bucket="archive", Key="held-later", Body=b"4")
    time.sleep(3)  # The first retention ends.


def copy_beside_a_writer() -> None:
    stop = threading.Event()

    def write() -> None:
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            old.put_object(Bucket="photos", Key=f"busy/{number % 10}", Body=os.urandom(1000))
            old.delete_object(Bucket="photos", Key=f"busy/{(number + 3) % 10}")

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            shell(COPY)
        finally:
            stop.set()
        writer.result()
    # The result of a replacement during the copy: the same size, a later time, but another content.
    new.put_object(Bucket="photos", Key="replaced", Body=bytes(100))
    new.delete_object(Bucket="photos", Key="accents")
    old.put_object_tagging(Bucket="photos", Key="retagged", Tagging={"TagSet": [{"Key": "state", "Value": "keep"}]})
    old.put_object_legal_hold(Bucket="archive", Key="held-later", LegalHold={"Status": "ON"})
    old.delete_object(Bucket="photos", Key="deleted")


def contents(client: Any, bucket: str) -> dict[str, Any]:
    """A second opinion beside that of the script."""
    found = {}
    for key in (one["Key"] for one in client.list_objects_v2(Bucket=bucket)["Contents"]):
        answer = client.get_object(Bucket=bucket, Key=key)
        answer["Metadata"] = {name: value.replace("=?UTF-8?B?Wm/Dqw==?=", "ZoÃ«") for name, value in answer["Metadata"].items()}
        locks = () if key in ("a-ended", "folder/") else ("ObjectLockMode", "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus")
        headers = [answer.get(name) for name in ("Metadata", "Expires", "CacheControl", "ContentDisposition", "ContentType", *locks)]
        found[key] = (hash(answer["Body"].read()), headers, client.get_object_tagging(Bucket=bucket, Key=key)["TagSet"])
    return found


def check_limited_deny() -> None:
    condition = json.loads("{" + re.findall(r"```json\n(.*?)```", PAGE, re.S)[0] + "}")
    rule = {"Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*"}
    statements = [{"Effect": "Allow", **rule}, {"Effect": "Deny", **rule, **condition}]
    new.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Statement": statements}))
    new.put_object(Bucket="photos", Key="signed")
    assert unsigned_status(NEW_PORT, "photos/unsigned", "PUT") == 403


for name in ("GFS_MASTERS", "GFS_TOKEN_FILE"):
    os.environ.pop(name, None)
os.environ.update(MC_CONFIG_DIR=os.path.abspath("mc"), MC_NO_COLOR="1", MC_DISABLE_PAGER="1")
os.symlink(ROOT / "deploy/compare_buckets.py", "compare_buckets.py")
old = start(OLD_PORT, "minio", "server", "minio-data", "--certs-dir", "certs")
new = start(NEW_PORT, os.environ["GFS_BIN"], "server", "./gfs-data")
shell(ALIASES)
fill_minio()
shell(MAKE)
copy_beside_a_writer()
missed = ("'replaced': content", "'retagged': tags", "'large': headers", "'deleted': only in the target", "policy: only in the source")
shell(VERIFY, *missed, code=1)
shell("python3 compare_buckets.py --repair --remove gfs/photos old/photos", "name the source first", code=2)
shell(REPAIR)
printed = shell(SETTINGS)
shell(VERIFY, "older versions that stay behind", "delete markers that stay behind", "'folder/': the lock of a folder")
for bucket in ("photos", "archive"):
    assert contents(old, bucket) == contents(new, bucket), (contents(old, bucket), contents(new, bucket))
for port in (OLD_PORT, NEW_PORT):
    assert [unsigned_status(port, f"photos/{key}") for key in ("open/logo", "private/contract", "")] == [200, 403, 403]
old.put_object(Bucket="photos", Key="photo/small")
shell(VERIFY, "'photo/small': lies below another object", code=1)

reader = ":".join(re.findall(r"AWS_\w+=(\S+)", printed))
shell(f"MC_HOST_reader=http://{reader}@127.0.0.1:{NEW_PORT} mc cp reader/archive/long long")
assert shell("mc find gfs/photos --tags state=keep").split() == ["gfs/photos/retagged"]
shell("mc rm --purge --force gfs/photos/photo", "x-minio-force-delete", code=1)
check_limited_deny()
shell("mc rb --force gfs/photos")
