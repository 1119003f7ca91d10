# needs: boto3
"""Tests HTTPS, and the keys of two users: owners and modes hold through S3. Needs a secured cluster."""
import hashlib
import http.client
import io
import json
import os
import re
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError

MIB = 1 << 20
IN_PARTS = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB)
# An address of this namespace that is not one of loopback: the gateway takes its callers for other machines.
FAR = "192.0.2.1"
gateways = []


def run(*arguments):
    done = subprocess.run(arguments, capture_output=True, text=True)
    assert done.returncode == 0, f"{arguments}: {done.stderr}"
    return done.stdout


def gfs(*arguments):
    return run(os.environ["GFS_BIN"], *arguments)


def add_user(name, *flags):
    token = re.search(r"gfs-token-[\w-]+", gfs("user", "add", name, *flags)).group()
    with open(f"{name}.token", "w") as file:
        file.write(token)
    return token


def wait_for(what, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain: {what}"
        time.sleep(0.2)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def start_gateway(port, *flags):
    command = [os.environ["GFS_BIN"], "gateway", "--s3", f"127.0.0.1:{port}", *flags]
    with open(f"logs/gateway-{port}.log", "w") as log:
        gateways.append(subprocess.Popen(command, stderr=log, env={**os.environ, "GFS_TOKEN_FILE": "gateway.token"}))
    wait_for("a gateway listens", lambda: listens(port) or gateways[-1].poll() is not None)
    assert gateways[-1].poll() is None, Path(f"logs/gateway-{port}.log").read_text()


def client(key, port=21443, trusted="ca.pem"):
    return boto3.client("s3", endpoint_url=f"https://localhost:{port}", verify=trusted, aws_access_key_id=key["key"],
                        aws_secret_access_key=key["secret"], config=Config(retries={"total_max_attempts": 1}))


def make_key(*flags):
    return json.loads(gfs("key", "create", "--json", *flags))


def code_of(call, **parameters):
    try:
        call(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def denied(call, **parameters):
    code = code_of(call, **{"Bucket": "team", **parameters})
    assert code in ("AccessDenied", "403"), f"{code}: {parameters}"


def owner(path):
    found = json.loads(gfs("stat", "--json", path))
    return found["owner"], found["group"]


def get(s3, key):
    return s3.get_object(Bucket="team", Key=key)["Body"].read()


def keys(s3, **more):
    page = s3.list_objects_v2(**{"Bucket": "team", **more})
    return [one["Key"] for one in page.get("Contents", [])] + [one["Prefix"] for one in page.get("CommonPrefixes", [])]


def page(port, path, host="127.0.0.1", token=None, trusted=None):
    if trusted:
        connection = http.client.HTTPSConnection(host, port, context=ssl.create_default_context(cafile=trusted))
    else:
        connection = http.client.HTTPConnection(host, port)
    connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if token else {})
    answer = connection.getresponse()
    return answer.status, answer.read().decode()


def objects_belong_to_their_users():
    large = os.urandom(6 * MIB)
    ann.put_object(Bucket="team", Key="ann/new/small", Body=b"small", Metadata={"by": "ann"})
    ann.put_object(Bucket="team", Key="ann/large", Body=large[:2 * MIB])
    ann.upload_fileobj(io.BytesIO(large), "team", "ann/parts", Config=IN_PARTS)
    assert get(ann, "ann/parts") == large
    assert ann.head_object(Bucket="team", Key="ann/new/small")["Metadata"] == {"by": "ann"}
    for name in ["new", "new/small", "large", "parts"]:
        assert owner(f"/team/ann/{name}") == (2001, 2001), name
    ann.put_object(Bucket="team", Key="shared/large", Body=large[:2 * MIB])
    assert owner("/team/shared/large") == (2001, 3000), "the directory passes on its group"
    bob.copy_object(Bucket="team", Key="bob/copy", CopySource="team/shared/large")
    assert owner("/team/bob/copy") == (2002, 2002) and get(bob, "bob/copy") == large[:2 * MIB]
    bob.put_object(Bucket="team", Key="shared/large", Body=large[:3 * MIB])
    assert owner("/team/shared/large") == (2002, 3000)


def modes_keep_users_apart():
    ann.put_object(Bucket="team", Key="shared/private", Body=b"")
    gfs("chmod", "600", "/team/shared/private")
    for key in ["ann/large", "shared/private"]:
        denied(bob.get_object, Key=key)
        denied(bob.head_object, Key=key)
        denied(bob.put_object_tagging, Key=key, Tagging={"TagSet": []})
        denied(bob.copy_object, Key="bob/stolen", CopySource=f"team/{key}")
    for key in ["ann/x", "top", "new/x"]:
        denied(bob.put_object, Key=key, Body=b"x")
        denied(bob.put_object, Key=key, Body=bytes(2 * MIB))
        denied(bob.create_multipart_upload, Key=key)
        denied(bob.copy_object, Key=key, CopySource="team/bob/copy")
    denied(bob.delete_object, Key="ann/large")
    denied(bob.list_objects_v2, Prefix="ann/")
    denied(bob.create_bucket, Bucket="bobs")
    denied(bob.delete_bucket)
    assert keys(bob) == ["bob/copy", "shared/large"], keys(bob)
    assert keys(bob, Delimiter="/") == ["bob/", "shared/"]
    assert "ann/large" in keys(everything), "a key without user has the gateway's rights"
    denied(client(make_key("--user", "ann", "--read", "/team")).put_object, Key="ann/x", Body=b"x")


def uploads_are_private_and_checked_at_their_end():
    upload = {"Bucket": "team", "Key": "shared/slow"}
    upload["UploadId"] = ann.create_multipart_upload(**upload)["UploadId"]
    part = ann.upload_part(**upload, PartNumber=1, Body=b"part")
    assert code_of(bob.list_parts, **upload) == code_of(bob.abort_multipart_upload, **upload) == "NoSuchUpload"
    assert [len(s3.list_multipart_uploads(Bucket="team").get("Uploads", [])) for s3 in (ann, bob)] == [1, 0]
    denied(ann.upload_part_copy, **upload, PartNumber=2, CopySource="team/bob/copy")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    gfs("chmod", "2750", "/team/shared")
    denied(ann.complete_multipart_upload, **upload, MultipartUpload=parts)
    gfs("chmod", "2770", "/team/shared")
    ann.complete_multipart_upload(**upload, MultipartUpload=parts)
    assert get(bob, "shared/slow") == b"part"


def groups_share_their_prefixes():
    for parent, mode in [("shared", "2770"), ("plain", "770")]:
        gfs("mkdir", "-p", f"/team/{parent}")
        gfs("chown", "0:3000", f"/team/{parent}")
        gfs("chmod", mode, f"/team/{parent}")
        ann.put_object(Bucket="team", Key=f"{parent}/2026/01/a", Body=b"a")
        ann.put_object(Bucket="team", Key=f"{parent}/folder/")
        for directory in ["2026", "2026/01", "folder"]:
            bob.put_object(Bucket="team", Key=f"{parent}/{directory}/b", Body=b"b")
    everything.put_object(Bucket="team", Key="shared/imported/a", Body=b"a")
    bob.put_object(Bucket="team", Key="shared/imported/b", Body=b"b")


def unfinished_objects_of_the_gateway_are_private():
    upload = {"Bucket": "team", "Key": "ann/secret"}
    upload["UploadId"] = everything.create_multipart_upload(**upload)["UploadId"]
    everything.upload_part(**upload, PartNumber=1, Body=b"part")
    data = f"/team/.gfs-uploads/upload-{upload['UploadId']}/data"
    assert gfs("cat", data) == "part"
    assert subprocess.run([os.environ["GFS_BIN"], "--token-file", "bob.token", "cat", data], capture_output=True).returncode
    everything.abort_multipart_upload(**upload)


def uploads_count_in_the_quota_of_their_key():
    gfs("mkdir", "-p", "/homes/ann/below")
    gfs("chown", "-R", "2001:2001", "/homes/ann")
    gfs("set", "/homes/ann", "max-bytes=5MiB", "trash=0s")
    gfs("ln", "-s", "/homes/ann/below", "/homes/link")
    uploads = [{"Bucket": "homes", "Key": key} for key in ["ann/new/first", "link/second"]]
    for upload in uploads:
        upload["UploadId"] = ann.create_multipart_upload(**upload)["UploadId"]
    assert "user-" not in gfs("ls", "/homes/.gfs-uploads"), "no directory of hers is outside of the quota"
    listed = ann.list_multipart_uploads(Bucket="homes")["Uploads"]
    assert [one["Key"] for one in listed] == ["ann/new/first", "link/second"]
    assert "Uploads" not in bob.list_multipart_uploads(Bucket="homes")

    part = ann.upload_part(**uploads[0], PartNumber=1, Body=bytes(3 * MIB))
    assert code_of(ann.upload_part, **uploads[0], PartNumber=2, Body=bytes(3 * MIB)) == "QuotaExceeded"
    assert code_of(ann.upload_part, **uploads[1], PartNumber=1, Body=bytes(3 * MIB)) == "QuotaExceeded"
    for s3 in [ann, everything]:
        assert code_of(s3.put_object, Bucket="homes", Key="ann/large", Body=bytes(3 * MIB)) == "QuotaExceeded"
    ann.complete_multipart_upload(**uploads[0], MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    ann.put_object(Bucket="homes", Key="ann/new/first", Body=bytes(4 * MIB))
    assert keys(ann, Bucket="homes") == ["ann/new/first"]
    ann.delete_object(Bucket="homes", Key="ann/new/first")
    gfs("rm", "/homes/link")
    everything.delete_bucket(Bucket="homes")


def objects_are_found_while_others_delete_and_replace():
    at = {"Bucket": "team", "Key": "shared/race/steady"}
    jobs = [f"shared/race/{number}/result" for number in range(20)]
    for key in [at["Key"], *jobs]:
        ann.put_object(Bucket="team", Key=key, Body=b"x")

    def change():
        for number, key in enumerate(reversed(jobs)):
            ann.delete_object(Bucket="team", Key=key)
            ann.put_object(**at, Body=bytes([number]) * [100, 2 * MIB, 100, 9 * MIB][number % 4])

    def read_list():
        assert keys(bob, Prefix="shared/race/").count(at["Key"]) == 1

    def read_content():
        content = get(bob, at["Key"])
        assert content == content[:1] * len(content)

    def read_copy():
        stored = bob.copy_object(Bucket="team", Key="bob/race", CopySource=at)["CopyObjectResult"]
        assert stored["ETag"].strip('"') == hashlib.md5(get(bob, "bob/race")).hexdigest()

    def repeat(read):
        while not changing.done():
            read()

    with ThreadPoolExecutor(4) as threads:
        changing = threads.submit(change)
        for done in [changing, *[threads.submit(repeat, read) for read in (read_list, read_content, read_copy)]]:
            done.result()


def users_delete_their_buckets():
    gfs("chmod", "1777", "/")
    ann.create_bucket(Bucket="anns")
    ann.create_multipart_upload(Bucket="anns", Key="left")
    denied(bob.delete_bucket, Bucket="anns")
    assert len(ann.list_multipart_uploads(Bucket="anns")["Uploads"]) == 1
    ann.delete_bucket(Bucket="anns")
    gfs("mkdir", "/trap")
    gfs("chown", "2001", "/trap")
    gfs("ln", "-s", "/team/bob", "/trap/.gfs-uploads")
    denied(ann.create_multipart_upload, Bucket="trap", Key="x")


def keys_end_with_their_user():
    gfs("user", "remove", "bob")
    assert code_of(bob.get_object, Bucket="team", Key="bob/copy") in ("AccessDenied", "InvalidAccessKeyId")
    assert "as bob" not in gfs("key", "list") and "as ann" in gfs("key", "list")


def strangers_learn_only_the_health():
    status, text = page(21443, "/team")
    assert status == 400 and "this port speaks HTTPS" in text, text
    monitor = add_user("prometheus", "--monitor")
    assert page(21444, "/metrics")[0] == 200 and page(21444, "/healthz", FAR) == (200, "ok\n")
    wait_for("a monitor reads metrics", lambda: page(21444, "/metrics", FAR, monitor, "ca.pem")[0] == 200)
    for token, trusted in [(None, None), (monitor, None), (None, "ca.pem"), (Path("ann.token").read_text(), "ca.pem")]:
        assert page(21444, "/metrics", FAR, token, trusted)[0] == 401


def certificates_of_the_operator_are_replaced():
    def issue(*key):
        run("openssl", "req", "-x509", "-nodes", "-subj", "/CN=s3", "-addext", "subjectAltName=DNS:localhost",
            "-newkey", *key, "-keyout", "new.key", "-out", "own.pem")
        run("openssl", "pkey", "-traditional", "-in", "new.key", "-out", "own.key")

    def is_served():
        try:
            return page(21445, "/", "localhost", trusted="own.pem")[0] == 403
        except ssl.SSLCertVerificationError:
            return False

    issue("rsa:2048")
    start_gateway(21445, "--tls-cert", "own.pem", "--tls-key", "own.key")
    assert get(client(make_key("--user", "ann"), 21445, "own.pem"), "ann/new/small") == b"small"
    issue("ec", "-pkeyopt", "ec_paramgen_curve:P-384")
    wait_for("the new certificate is served", is_served)


def only_gateways_speak_tls_1_2():
    def handshake(port, newest):
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, newest
        try:
            with socket.create_connection(("127.0.0.1", port)) as plain, context.wrap_socket(plain) as encrypted:
                return encrypted.version()
        except ssl.SSLError as error:
            return error.reason

    start_gateway(21447, "--tls-names", "localhost", "--tls-min", "1.3")
    assert handshake(21443, ssl.TLSVersion.TLSv1_2) == "TLSv1.2"
    servers = {int(port) for port in re.findall(r"127\.0\.0\.1:(210\d\d)", gfs("--json", "cluster", "status"))}
    assert len(servers) == 4, servers
    for port in [21447, *servers]:
        assert handshake(port, ssl.TLSVersion.TLSv1_3) == "TLSv1.3", port
        assert handshake(port, ssl.TLSVersion.TLSv1_2) == "TLSV1_ALERT_PROTOCOL_VERSION", port
    wait_for("a warning", lambda: "--tls-min" in Path("logs/gateway-21447.log").read_text())


def certificate_follows_the_ca_at_once():
    gfs("access", "renew-ca")
    start_gateway(21446, "--tls-names", "localhost")
    assert page(21446, "/", "localhost", trusted="ca.pem")[0] == 403, "clients with the old CA go on"
    gfs("access", "renew-ca", "--finish", "--anyway")
    Path("ca.pem").write_text(gfs("access", "ca"))
    assert page(21446, "/", "localhost", trusted="ca.pem")[0] == 403


run("ip", "address", "add", FAR, "dev", "lo")
add_user("gateway", "--gateway")
gfs("mkdir", "-p", "/team/ann", "/team/bob", "/team/shared")
for name, uid in [("ann", "2001"), ("bob", "2002")]:
    add_user(name, "--uid", uid, "--gid", uid, "--groups", "3000")
    gfs("chown", f"{uid}:{uid}", f"/team/{name}")
    gfs("chmod", "700", f"/team/{name}")
gfs("chown", "0:3000", "/team/shared")
gfs("chmod", "2770", "/team/shared")
with open("ca.pem", "w") as ca:
    ca.write(gfs("access", "ca"))
try:
    start_gateway(21443, "--tls-names", f"localhost,{FAR}", "--metrics", "0.0.0.0:21444")
    ann, bob, everything = client(make_key("--user", "ann")), client(make_key("--user", "bob")), client(make_key())
    objects_belong_to_their_users()
    modes_keep_users_apart()
    uploads_are_private_and_checked_at_their_end()
    groups_share_their_prefixes()
    unfinished_objects_of_the_gateway_are_private()
    uploads_count_in_the_quota_of_their_key()
    objects_are_found_while_others_delete_and_replace()
    users_delete_their_buckets()
    keys_end_with_their_user()
    strangers_learn_only_the_health()
    certificates_of_the_operator_are_replaced()
    only_gateways_speak_tls_1_2()
    certificate_follows_the_ca_at_once()
finally:
    for gateway in gateways:
        gateway.terminate()
        gateway.wait()
