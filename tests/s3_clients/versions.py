# needs: boto3
"""Tests versions and object lock through S3."""
import contextlib
import json
import os
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

MIB = 1 << 20
ONCE = Config(retries={"total_max_attempts": 1})
s3 = boto3.client("s3", config=ONCE)
unsigned = boto3.client("s3", config=Config(signature_version=UNSIGNED))


def gfs(*arguments, **more):
    done = subprocess.run([os.environ["GFS_BIN"], *arguments], capture_output=True, **more)
    assert done.returncode == 0, f"{arguments}: {done.stderr}"
    return done.stdout


def client_with(*flags):
    key = json.loads(gfs("key", "create", "--json", *flags))
    return boto3.client("s3", aws_access_key_id=key["key"], aws_secret_access_key=key["secret"], config=ONCE)


def refused(code, call, *arguments, **parameters):
    """Returns the headers of the refusal."""
    try:
        call(*arguments, **parameters)
    except ClientError as error:
        assert error.response["Error"]["Code"] == str(code), f"not {code}: {error}"
        return error.response["ResponseMetadata"]["HTTPHeaders"]
    raise AssertionError(f"{code} expected: {arguments} {parameters}")


def in_days(days):
    return (datetime.now(timezone.utc) + timedelta(days=days)).replace(microsecond=0)


class Bucket:
    """Calls of a client, with the bucket filled in: `bucket.head_object("key")`."""

    def __init__(self, name, client=s3):
        self.name, self.client = name, client

    @classmethod
    def new(cls, name, status=None, **more):
        s3.create_bucket(Bucket=name, **more)
        if status:
            cls(name).set(status)
        return cls(name)

    def __getattr__(self, call):
        return lambda key=None, **more: getattr(self.client, call)(Bucket=self.name, **({"Key": key} if key else {}), **more)

    def set(self, status, **more):
        self.put_bucket_versioning(VersioningConfiguration={"Status": status, **more})

    def put(self, key, body=b"", **more):
        return self.put_object(key, Body=body, **more).get("VersionId")

    def get(self, key, version=None):
        return self.get_object(key, **({"VersionId": version} if version else {}))["Body"].read()

    def upload(self, key, body, **more):
        upload = self.create_multipart_upload(key, **more)["UploadId"]
        part = {"PartNumber": 1, "ETag": self.upload_part(key, UploadId=upload, PartNumber=1, Body=body)["ETag"]}
        complete = lambda: self.complete_multipart_upload(key, UploadId=upload, MultipartUpload={"Parts": [part]}).get("VersionId")
        version = complete()
        assert complete() == version, "a repeated completion names the same version"
        return version

    def pages(self, size=1000, **more):
        return self.client.get_paginator("list_object_versions").paginate(Bucket=self.name, MaxKeys=size, **more)

    def listed(self, size=1000, **more):
        """The versions and the markers, each as key, id and whether it is the latest; and the common prefixes."""
        pages = list(self.pages(size, **more))
        assert all(sum(len(page.get(kind, [])) for kind in ("Versions", "DeleteMarkers", "CommonPrefixes")) <= size for page in pages)
        of = lambda kind: [(one["Key"], one["VersionId"], one["IsLatest"]) for page in pages for one in page.get(kind, [])]
        return of("Versions"), of("DeleteMarkers"), [one["Prefix"] for page in pages for one in page.get("CommonPrefixes", [])]

    def empty_page_by_page(self, size):
        """Each page goes on after a version that is gone."""
        for page in self.pages(size):
            items = [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in page.get("Versions", []) + page.get("DeleteMarkers", [])]
            assert not items or "Errors" not in self.delete_objects(Delete={"Objects": items})
        assert self.listed() == ([], [], [])


def replaced_and_deleted_objects_stay():
    bucket = Bucket.new("history")
    assert bucket.put("a/b", b"before") is None and "VersionId" not in bucket.head_object("a/b")
    refused("NotImplemented", bucket.set, "Enabled", MFADelete="Enabled")
    refused("MalformedXML", bucket.set, "enabled")
    bucket.delete_object("missing", VersionId="")
    bucket.set("Enabled")
    refused("InvalidArgument", bucket.delete_object, "a/b", VersionId="")
    assert bucket.get_bucket_versioning()["Status"] == "Enabled"
    large = os.urandom(9 * MIB)
    first, second, third = bucket.put("a/b", b"one", Tagging="t=1"), bucket.put("a/b", large), bucket.upload("a/b", b"three")
    marker = bucket.delete_object("a/b")
    assert marker["DeleteMarker"] and "Contents" not in bucket.list_objects_v2()
    headers = refused("NoSuchKey", bucket.get, "a/b")
    assert (headers["x-amz-delete-marker"], headers["x-amz-version-id"]) == ("true", marker["VersionId"])
    assert "last-modified" in refused("MethodNotAllowed", bucket.get, "a/b", marker["VersionId"])
    gfs("trash", "empty")
    assert [bucket.get("a/b", one) for one in ("null", first, second, third)] == [b"before", b"one", large, b"three"]
    bucket.put("other")
    refused("NoSuchVersion", bucket.get, "other", first)
    refused("NoSuchVersion", bucket.get, "a/b", "no-such-id")

    bucket.put_object_tagging("a/b", VersionId=second, Tagging={"TagSet": [{"Key": "t", "Value": "2"}]})
    assert [bucket.get_object_tagging("a/b", VersionId=one)["TagSet"][0]["Value"] for one in (first, second)] == ["1", "2"]
    assert bucket.get_object_attributes("a/b", VersionId=first, ObjectAttributes=["ObjectSize"])["ObjectSize"] == 3
    refused("InvalidRequest", bucket.copy_object, "c", CopySource={"Bucket": "history", "Key": "a/b", "VersionId": marker["VersionId"]})
    assert bucket.delete_object("a/b", VersionId=marker["VersionId"])["DeleteMarker"] and bucket.get("a/b") == b"three"
    restored = bucket.copy_object("a/b", CopySource={"Bucket": "history", "Key": "a/b", "VersionId": first})
    assert restored["CopySourceVersionId"] == first != restored["VersionId"] and gfs("cat", "/history/a/b") == b"one"
    changed = bucket.copy_object("a/b", CopySource="history/a/b", MetadataDirective="REPLACE", Metadata={"new": "yes"})
    found = [bucket.head_object("a/b", VersionId=one["VersionId"])["Metadata"] for one in (restored, changed)]
    assert found == [{}, {"new": "yes"}], "a copy onto itself makes a version"

    gfs("put", "-f", "-", "/history/a/b", input=b"shell")
    assert bucket.get("a/b") == b"shell" and bucket.get("a/b", changed["VersionId"]) == b"one"
    for key in ("a/b", "other"):
        bucket.delete_object(key)
    refused("BucketNotEmpty", bucket.delete_bucket)
    bucket.empty_page_by_page(2)
    bucket.delete_bucket()


def one_writer_creates_over_a_marker():
    bucket = Bucket.new("race", "Enabled")

    def create(number):
        with contextlib.suppress(ClientError):
            return bucket.put("lock", str(number), IfNoneMatch="*")

    for _ in range(3):
        with ThreadPoolExecutor(6) as pool:
            assert sum(version is not None for version in pool.map(create, range(6))) == 1
        bucket.delete_object("lock")
        refused("NoSuchKey", bucket.put, "lock", IfMatch="*")
    assert [len(kind) for kind in bucket.listed()] == [3, 3, 0]


def versions_are_made_and_removed_at_the_same_time():
    bucket = Bucket.new("crowd", "Enabled")
    # Under a Deny the gateway checks each version before it removes it, and the version may become current meanwhile.
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::crowd/other"}
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [deny]}))
    with ThreadPoolExecutor(6) as pool:
        for key in ("top", "deep/er/key") * 8:
            versions = list(pool.map(bucket.put, [key] * 6))
            assert sorted(versions) == sorted(version for _, version, _ in bucket.listed()[0])
            list(pool.map(lambda version: bucket.delete_object(key, VersionId=version), [one[1] for one in bucket.listed()[0]]))
            assert bucket.listed() == ([], [], [])


def lists_agree_with_a_model():
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    print("SEED", seed)
    dice, bucket, is_on = random.Random(seed), Bucket.new("model", "Enabled"), True
    # The versions of each key, the newest first: the id, and the content or None for a marker.
    model = {key: [] for key in ("a-", "a.b", "a/b", "a/b-c/d", "a/c/d", "a0", "b", "b!", "\u00e9")}
    for step in range(160):
        key, choice = dice.choice(list(model)), dice.random()
        if choice < 0.08:
            is_on = not is_on
            bucket.set("Enabled" if is_on else "Suspended")
        elif choice < 0.3 and model[key]:
            version, body = model[key].pop(dice.choice([0, dice.randrange(len(model[key]))]))
            assert bucket.delete_object(key, VersionId=version).get("DeleteMarker", False) == (body is None)
        else:
            body = b"%d" % step if choice < 0.8 else None
            version = (bucket.put(key, body) or "null") if body else bucket.delete_object(key)["VersionId"]
            assert (version != "null") == is_on
            model[key] = [(version, body)] + [one for one in model[key] if one[0] != version]
        if model[key] and model[key][0][1]:
            assert bucket.get(key) == model[key][0][1]
        else:
            refused("NoSuchKey", bucket.get, key)
    assert all(bucket.get(key, version) == body for key in model for version, body in model[key] if body)
    for prefix, delimiter in [("", ""), ("", "/"), ("a", "/"), ("a/", "/"), ("a/b", ""), ("", "-"), ("a//", "")]:
        wanted = [], [], []
        for key in sorted(key for key in model if key.startswith(prefix) and model[key]):
            if delimiter and delimiter in key[len(prefix) :]:
                common = key[: key.index(delimiter, len(prefix)) + 1]
                wanted[2].extend({common} - set(wanted[2]))
                continue
            for place, (version, body) in enumerate(model[key]):
                wanted[body is None].append((key, version, place == 0))
        for size in (1, 7, 1000) if not prefix else (3,):
            found = bucket.listed(size, Prefix=prefix, Delimiter=delimiter)
            assert found == wanted, f"{prefix} {delimiter} {size}:\n{found}\n{wanted}"
    bucket.empty_page_by_page(dice.randrange(1, 9))
    bucket.delete_bucket()


def only_managing_keys_remove_versions():
    bucket = Bucket.new("guarded", "Enabled")
    old, hidden = bucket.put("open/a", b"old"), bucket.put("closed/a")
    bucket.delete_object("closed/a")
    writer = Bucket("guarded", client_with("--write", "/guarded"))
    writer.delete_object("open/a")
    refused("AccessDenied", writer.delete_object, "open/a", VersionId=old)
    assert writer.delete_objects(Delete={"Objects": [{"Key": "open/a", "VersionId": old}]})["Errors"][0]["Code"] == "AccessDenied"
    refused("AccessDenied", writer.set, "Suspended")
    reader = Bucket("guarded", client_with("--read", "/guarded/open"))
    assert reader.listed(1)[0] == [("open/a", old, False)] and reader.listed(Delimiter="/")[2] == ["open/"]
    assert reader.get("open/a", old) == b"old"
    refused("NoSuchVersion", reader.get, "open/a", hidden)
    Bucket("guarded", client_with("--manage", "/guarded")).delete_object("open/a", VersionId=old)
    Bucket("bucket").put("plain")
    Bucket("bucket", client_with("--write", "/bucket")).delete_object("plain", VersionId="null")
    refused("NoSuchKey", Bucket("bucket").get, "plain")


def policies_decide_on_versions():
    vault = Bucket.new("ruled", ObjectLockEnabledForBucket=True)
    governed = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": in_days(1)}
    old = {key: {"VersionId": vault.put(key, b"old")} for key in ("free", "denied")}
    kept = {key: {"VersionId": vault.put(key, b"new", **governed), "BypassGovernanceRetention": True} for key in old}

    def statement(effect, actions, key="*", **more):
        resources = [f"arn:aws:s3:::ruled/{key}"] if key else ["arn:aws:s3:::ruled"]
        return {"Effect": effect, "Action": [f"s3:{action}" for action in actions], "Resource": resources, **more}

    def key_with(*statements):
        with open("policy.json", "w") as file:
            json.dump({"Statement": statements}, file)
        return Bucket("ruled", client_with("--policy", "policy.json"))

    def cannot(bucket, key):
        source = {"Bucket": "ruled", "Key": key, **old[key]}
        for call in (bucket.get_object, bucket.get_object_tagging, bucket.delete_object_tagging, bucket.delete_object):
            refused("AccessDenied", call, key, **old[key])
        refused("AccessDenied", bucket.copy_object, "copy", CopySource=source)
        refused("AccessDenied", bucket.get_object_retention, key)
        refused("AccessDenied", bucket.put_object_legal_hold, key, LegalHold={"Status": "ON"})
        refused("AccessDenied", bucket.put, key, **governed)
        assert bucket.delete_objects(Delete={"Objects": [{"Key": key, **old[key]}]})["Errors"][0]["Code"] == "AccessDenied"
        refused("AccessDenied", bucket.list_object_versions)
        assert bucket.get(key) == b"new"

    plain = statement("Allow", ["GetObject", "PutObject", "DeleteObject", "GetObjectTagging", "DeleteObjectTagging"])
    cannot(key_with(plain, statement("Allow", ["ListBucket"], None)), "free")
    remover = key_with(statement("Allow", ["GetObjectVersion", "DeleteObjectVersion"]))
    assert remover.get_object("free", **old["free"])["Body"].read() == b"old"
    remover.delete_object("free", **old["free"])
    refused("AccessDenied", remover.delete_object, "free", **kept["free"])

    everybody = {"Principal": "*"}
    denied = ["*ObjectVersion*", "*ObjectRetention", "PutObjectLegalHold"]
    statements = [statement("Deny", denied, "denied", **everybody), statement("Deny", ["ListBucketVersions"], None, **everybody)]
    vault.put_bucket_policy(Policy=json.dumps({"Statement": statements}))
    cannot(vault, "denied")
    vault.put_bucket_policy(Policy=json.dumps({"Statement": [statement("Deny", ["BypassGovernanceRetention"], "denied", **everybody)]}))
    refused("AccessDenied", vault.delete_object, "denied", **kept["denied"])
    refused("AccessDenied", vault.put_object_retention, "denied", **kept["denied"], Retention={})
    key_with(statement("Allow", ["DeleteObjectVersion", "BypassGovernanceRetention"])).delete_object("free", **kept["free"])
    assert [key for key, _, _ in vault.listed()[0]] == ["denied", "denied"]


def reading_shows_locks_only_with_their_rights():
    vault = Bucket.new("shown", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": in_days(1), "ObjectLockLegalHoldStatus": "ON"}
    version = vault.put("a", Tagging="t=1", **lock)
    retention = {"x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date"}
    hold, tags = {"x-amz-object-lock-legal-hold"}, {"x-amz-tagging-count"}

    def shown_to(client, **more):
        calls = (client.head_object, client.get_object)
        head, get = (set(call(Bucket="shown", Key="a", **more)["ResponseMetadata"]["HTTPHeaders"]) for call in calls)
        assert head & (retention | hold | tags) == get & (retention | hold | tags)
        return head & (retention | hold | tags)

    def policy(effect, *actions, **more):
        statement = {"Effect": effect, "Action": [f"s3:{name}" for name in actions], "Resource": "arn:aws:s3:::shown/*", **more}
        return json.dumps({"Statement": [statement]})

    reader = client_with("--read", "/shown")
    assert shown_to(reader) == retention | hold | tags
    shown_by = {"PutObject": set(), "GetObjectRetention": retention, "GetObjectLegalHold": hold, "GetObjectTagging": tags}
    for action, shown in shown_by.items():
        with open("policy.json", "w") as file:
            file.write(policy("Allow", "GetObject", "GetObjectVersion", action))
        vault.put_bucket_policy(Policy=policy("Allow", "GetObject", "GetObjectVersion", action, Principal="*"))
        assert shown_to(unsigned) == shown and shown_to(unsigned, VersionId=version) == shown - tags, action
        assert shown_to(reader) == retention | hold | tags
        vault.delete_bucket_policy()
        assert shown_to(client_with("--policy", "policy.json")) == shown, action
    vault.put_bucket_policy(Policy=policy("Deny", "GetObjectRetention", Principal="*"))
    assert shown_to(s3) == hold | tags


def strangers_see_no_private_versions():
    bucket = Bucket.new("public", "Enabled")
    versions = {key: bucket.put(key, b"x") for key in ("page", "open/page", "secret", "private/plan")}
    gfs("chmod", "600", "/public/secret")
    gfs("chmod", "700", "/public/private")
    for key in versions:
        bucket.delete_object(key)
    allow = {"Effect": "Allow", "Principal": "*", "Action": ["s3:ListBucketVersions", "s3:GetObjectVersion"]}
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [{**allow, "Resource": ["arn:aws:s3:::public", "arn:aws:s3:::public/*"]}]}))
    stranger = Bucket("public", unsigned)
    for delimiter in ("", "/"):
        found, markers, prefixes = stranger.listed(1, Delimiter=delimiter)
        names = {key for key, _, _ in found + markers} | set(prefixes)
        assert names == {"page", "open/" if delimiter else "open/page"}, names
    assert [stranger.get(key, versions[key]) for key in ("page", "open/page")] == [b"x", b"x"]
    for key in ("secret", "private/plan"):
        with contextlib.suppress(ClientError):
            raise AssertionError(stranger.get(key, versions[key]))


def links_lead_to_no_versions_of_other_buckets():
    bucket, other = Bucket.new("planted", "Enabled"), Bucket.new("elsewhere", "Enabled")
    old = other.put("gone/plan", b"secret")
    other.delete_object("gone/plan")
    gfs("ln", "-s", "/elsewhere", "/planted/link")
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObjectVersion", "Resource": "arn:aws:s3:::planted/*"}
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [allow]}))
    refused("AccessDenied", Bucket("planted", unsigned).get, "link/gone/plan", old)


def locks_hold():
    plain, vault = Bucket("bucket"), Bucket.new("vault", ObjectLockEnabledForBucket=True)
    until = in_days(2)
    lock = lambda mode, date=until: {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": date}
    retention = lambda mode, date: {"Retention": {"Mode": mode, "RetainUntilDate": date}}
    for call in (plain.put, plain.create_multipart_upload):
        refused("InvalidRequest", call, "a", **lock("COMPLIANCE"))
    refused("InvalidArgument", vault.put, "a", ObjectLockMode="COMPLIANCE")
    for days in (-1, 40_000):
        refused("InvalidArgument", vault.put, "a", **lock("COMPLIANCE", in_days(days)))
    refused("NotImplemented", vault.put, "folder/", **lock("COMPLIANCE"))
    refused("InvalidBucketState", vault.set, "Suspended")
    refused("AccessDenied", client_with("--write", "/mine").create_bucket, Bucket="mine", ObjectLockEnabledForBucket=True)
    assert vault.listed() == ([], [], [])

    kept = {
        "small": vault.put("small", b"x", **lock("COMPLIANCE")),
        "large": vault.put("large", os.urandom(2 * MIB), **lock("COMPLIANCE")),
        "parts": vault.upload("parts", b"x", **lock("COMPLIANCE")),
        "copy": vault.copy_object("copy", CopySource="vault/small", **lock("COMPLIANCE"))["VersionId"],
    }
    for key, version in kept.items():
        vault.put(key, b"newer")
        assert vault.delete_object(key)["DeleteMarker"]
        head = vault.head_object(key, VersionId=version)
        assert (head["ObjectLockMode"], head["ObjectLockRetainUntilDate"]) == ("COMPLIANCE", until)
        refused("AccessDenied", vault.delete_object, key, VersionId=version, BypassGovernanceRetention=True)
    small = {"VersionId": kept["small"], "BypassGovernanceRetention": True}
    for weaker in (retention("COMPLIANCE", in_days(1)), retention("GOVERNANCE", in_days(3)), {"Retention": {}}):
        refused("AccessDenied", vault.put_object_retention, "small", **small, **weaker)
    vault.put_object_retention("small", **small, **retention("COMPLIANCE", in_days(3)))
    assert vault.get_object_retention("small", VersionId=kept["small"])["Retention"]["RetainUntilDate"] > until
    vault.put_object_tagging("small", VersionId=kept["small"], Tagging={"TagSet": [{"Key": "may", "Value": "change"}]})
    for target in (plain, vault):
        target.copy_object("free", CopySource={"Bucket": "vault", "Key": "small", "VersionId": kept["small"]})
        assert "ObjectLockMode" not in target.head_object("free"), "a copy does not inherit a lock"
    refused("NoSuchObjectLockConfiguration", vault.get_object_retention, "free")

    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    try:
        too_long = {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 11}}
        raise AssertionError(vault.put_object_lock_configuration(ObjectLockConfiguration={**rule, "Rule": too_long}))
    except ClientError as error:
        assert error.response["Error"]["Message"].startswith("/vault: "), error
    vault.put_object_lock_configuration(ObjectLockConfiguration=rule)
    assert vault.get_object_lock_configuration()["ObjectLockConfiguration"] == rule
    ruled = {"VersionId": vault.put("ruled", ObjectLockLegalHoldStatus="ON")}
    assert abs(vault.head_object("ruled")["ObjectLockRetainUntilDate"] - in_days(1)) < timedelta(minutes=5)
    refused("AccessDenied", vault.delete_object, "ruled", **ruled, BypassGovernanceRetention=True)
    vault.put_object_legal_hold("ruled", LegalHold={"Status": "OFF"})
    refused("AccessDenied", vault.delete_object, "ruled", **ruled)
    writer = Bucket("vault", client_with("--write", "/vault"))
    refused("AccessDenied", writer.put_object_retention, "ruled", Retention={}, BypassGovernanceRetention=True)
    vault.delete_object("ruled", **ruled, BypassGovernanceRetention=True)

    soon = in_days(0) + timedelta(seconds=4)
    brief = vault.put("brief", **lock("COMPLIANCE", soon))
    for _ in range(300):
        if "Errors" not in vault.delete_objects(Delete={"Objects": [{"Key": "brief", "VersionId": brief}]}):
            break
        time.sleep(0.2)
    assert datetime.now(timezone.utc) >= soon
    refused("NoSuchKey", vault.get, "brief")
    refused("BucketNotEmpty", vault.delete_bucket)


def only_an_empty_bucket_gets_a_lock():
    bucket, on = Bucket.new("late"), {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}
    refused("InvalidBucketState", bucket.put_object_lock_configuration, **on)
    bucket.set("Enabled")
    version = bucket.upload("a/b", b"x")
    refused("InvalidBucketState", bucket.put_object_lock_configuration, **on)
    bucket.delete_object("a/b", VersionId=version)
    bucket.put_object_lock_configuration(**on)
    assert bucket.get_object_lock_configuration()["ObjectLockConfiguration"] == on["ObjectLockConfiguration"]
    bucket.delete_bucket()


for test in (
    replaced_and_deleted_objects_stay,
    one_writer_creates_over_a_marker,
    versions_are_made_and_removed_at_the_same_time,
    lists_agree_with_a_model,
    only_managing_keys_remove_versions,
    policies_decide_on_versions,
    reading_shows_locks_only_with_their_rights,
    strangers_see_no_private_versions,
    links_lead_to_no_versions_of_other_buckets,
    locks_hold,
    only_an_empty_bucket_gets_a_lock,
):
    test()
    print("ok:", test.__name__, flush=True)
