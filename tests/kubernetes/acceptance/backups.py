"""Backups are made and watched, and one of them brings back a cluster whose masters are all lost."""

import os
import time
from dataclasses import dataclass
from pathlib import Path

from frame import CHART, Json, Namespace, Release, helm, until

MASTERS = "app.kubernetes.io/component=master"
DAY = 24 * 3600
SMALL: Json = {"gateway": {"count": 0}, "volumes": {"enabled": False}}
NEVER = "0 0 29 2 *"


@dataclass(frozen=True)
class Key:
    public: str
    private: str


def new_keys(namespace: Namespace, count: int) -> list[Key]:
    pod = namespace.start_pod("keys")
    files = [f"/tmp/key-{number}" for number in range(count)]
    return [Key(pod.sh(f"gfs backup-key {file}").strip(), pod.sh(f"cat {file}")) for file in files]


def backups(namespace: Namespace) -> list[Path]:
    return sorted(namespace.disk("gfs-backups").glob("*.backup"))


def back_up_now(namespace: Namespace, name: str) -> None:
    namespace.kubectl("create", "job", name, "--from=cronjob/gfs-backup")
    namespace.kubectl("wait", "--for=condition=Complete", "--timeout=5m", f"job/{name}")


def lose_all_masters(namespace: Namespace) -> None:
    namespace.kubectl("delete", "persistentvolumeclaims", f"--selector={MASTERS}", "--wait=false")
    namespace.kubectl("delete", "pods", f"--selector={MASTERS}", "--grace-period=1")


def give_key(namespace: Namespace, key: Key) -> None:
    secret = {"metadata": {"name": "backup-key"}, "stringData": {"key": key.private}}
    namespace.apply({"apiVersion": "v1", "kind": "Secret"} | secret)


def wait_for_event(namespace: Namespace, reason: str, part: str) -> None:
    until(f"an Event {reason} says {part!r}", lambda: part in str(namespace.events(reason)))


def is_backup_late(release: Release) -> bool:
    return any(finding["light"] == "old_backup" for finding in release.json("cluster", "status")["findings"])


def test_backups_are_made_expire_and_are_missed(namespace: Namespace) -> None:
    namespace.enforce("restricted")
    [key] = new_keys(namespace, 1)
    release = namespace.install(SMALL | {"backup": {"key": key.public, "schedule": NEVER}})
    # Helm waits for each claim, and one that only a CronJob uses stays pending (helm/helm#10733).
    helm("upgrade", "gfs", CHART, f"--namespace={namespace.name}", "--reuse-values", "--wait", "--timeout=5m")
    [first] = until("the installation has made a backup", lambda: backups(namespace))
    assert first.read_bytes().startswith(b"age-encryption.org/")
    until("the cluster knows of it", lambda: release.json("cluster", "status")["backup_at_ms"])

    token = namespace.secret("gfs-backup")["token"]
    listing = release.client().run(
        "bash", "-c", "cat >/tmp/t; gfs --token-file /tmp/t ls /", input=token, check=False
    )
    assert listing.code == 7, "the token of the backups reaches files"

    release.upgrade({"backup": {"lateAfter": "1s"}})
    until("a late backup fails its health check", lambda: is_backup_late(release))

    stranger = first.with_name("notes.txt")
    stranger.touch()
    for old in (first, stranger):
        os.utime(old, (0, time.time() - 4 * DAY))
    release.upgrade({"backup": {"lateAfter": "3h", "schedule": "* * * * *"}})
    until("the schedule has replaced the old backup", lambda: backups(namespace) and not first.exists())
    assert stranger.exists()
    until("the health check passes", lambda: not is_backup_late(release))

    release.uninstall()
    claim = namespace.get("persistentvolumeclaim", "gfs-backups")
    assert claim
    assert "deletionTimestamp" not in claim["metadata"]


def test_restore_after_all_masters_claims_are_gone(namespace: Namespace) -> None:
    namespace.enforce("restricted")
    first_key, second_key, wrong_key = new_keys(namespace, 3)
    backup = {"key": f"{first_key.public} {second_key.public}", "schedule": NEVER}
    release = namespace.install(SMALL | {"backup": backup, "gateway": {"count": 1, "buckets": ["photos"]}})
    until("the installation has made a backup", lambda: backups(namespace))
    client = release.client()
    cluster = release.json("cluster", "status")["cluster"]
    client.sh("gfs put /usr/bin/bash /saved")
    back_up_now(namespace, "last")
    client.sh("gfs put /usr/bin/bash /later")

    lose_all_masters(namespace)
    wait_for_event(namespace, "MastersLost", "restore a backup")
    release.upgrade({"restore": {"file": "newest", "keySecret": "backup-key"}}, wait=False)
    wait_for_event(namespace, "NotRestored", "there is no Secret backup-key")
    give_key(namespace, wrong_key)
    wait_for_event(namespace, "NotRestored", "gfs restore")
    give_key(namespace, second_key)
    wait_for_event(namespace, "Restored", backups(namespace)[-1].name)
    assert "AGE-SECRET" not in str(namespace.events()) + namespace.pod("gfs-master-0").logs("prepare")

    release.wait()
    until("the saved file is whole", lambda: client.run("bash", "-c", "gfs cat /saved | cmp - /usr/bin/bash"))
    assert client.run("gfs", "stat", "/later", check=False).code == 3
    status = release.json("cluster", "status")
    assert (status["cluster"], len(status["masters"])) == (cluster, 3)
    until("all chunks are healthy", lambda: client.run("gfs", "fsck"))
    s3 = namespace.secret("gfs-s3")
    user = f"{s3['AWS_ACCESS_KEY_ID']}:{s3['AWS_SECRET_ACCESS_KEY']}"
    curl = [
        "curl",
        "--fail",
        "--aws-sigv4",
        "aws:amz:us-east-1:s3",
        "--header",
        "x-amz-content-sha256: UNSIGNED-PAYLOAD",
    ]
    listed = until(
        "S3 answers", lambda: client.run(*curl, "--config", "-", s3["AWS_ENDPOINT_URL"], input=f"user {user}")
    )
    assert "photos" in listed.out

    # While the value is still set, a master with an empty disk joins, and nothing is restored a second time.
    client.sh("gfs put /usr/bin/bash /afterwards")
    namespace.kubectl("delete", "persistentvolumeclaim", "data-gfs-master-0", "--wait=false")
    namespace.pod("gfs-master-0").delete()
    release.wait()
    client.sh("gfs cat /afterwards | cmp - /usr/bin/bash")

    masters = [master.uid() for master in release.pods("master")]
    before = len(backups(namespace))
    release.upgrade({"restore": {"file": "", "keySecret": ""}})
    until("backups go on", lambda: len(backups(namespace)) > before)
    assert [master.uid() for master in release.pods("master")] == masters


def test_restore_of_a_file_from_elsewhere_into_a_new_installation(namespace: Namespace) -> None:
    [key] = new_keys(namespace, 1)
    release = namespace.install(SMALL)
    client = release.client()
    client.sh("gfs put /usr/bin/bash /saved")
    master = namespace.pod("gfs-master-0")
    until("the master has its token", lambda: master.run("gfs", "whoami"))
    backup = master.sh(f"gfs backup - --encrypt-to {key.public} | base64")

    # Only the chunkservers' disks are left.
    release.uninstall()
    lose_all_masters(namespace)
    namespace.kubectl("delete", "secrets", "--selector=app.kubernetes.io/name=gfs")
    give_key(namespace, key)
    release.install(
        {"backup": {"key": key.public}, "restore": {"file": "mine", "keySecret": "backup-key"}}, wait=False
    )
    wait_for_event(namespace, "NotRestored", "has no file mine")
    [offer] = release.pods("restore")
    offer.run("bash", "-c", "base64 -d >/backups/new && mv /backups/new /backups/mine", input=backup)
    release.wait()
    until("the file is whole", lambda: client.run("bash", "-c", "gfs cat /saved | cmp - /usr/bin/bash"))
