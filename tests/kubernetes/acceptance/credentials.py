"""The controller keeps the Secrets valid, whatever an operator ends or deletes."""

import os
import signal

import pytest

from frame import Namespace, Release, until

TOKENS = ("admin", "gateway", "monitor", "backup")


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    """Without the driver, which these tests don't need."""
    return shared_namespace.install({"volumes": {"enabled": False}})


def works(release: Release, secret: str) -> bool:
    """Whether the cluster takes the token in a Secret."""
    token = release.namespace.secret(secret).get("token", "")
    script = "cat >/tmp/tried; gfs --timeout 10s whoami --token-file /tmp/tried"
    return release.client().run("sh", "-c", script, input=token, check=False).code == 0


def restart_with_secrets(release: Release) -> None:
    """Pods that start must get by with what is in the Secrets."""
    gateway = release.pods("gateway")[0]
    gateway.delete()
    release.client().delete()
    release.forget_clients()
    release.wait()
    for name in TOKENS:
        until(f"the token for {name} works", lambda: works(release, f"gfs-{name}"))  # noqa: B023


def test_each_token_is_of_its_kind(shared: Release) -> None:
    until("all tokens are there", lambda: shared.namespace.secret("gfs-backup"))
    kinds = {user["user"]: user["kind"] for user in shared.json("user", "list")}
    assert kinds == {"gfs-kube": "admin"} | {f"kubernetes-{name}": name for name in TOKENS}
    assert "BEGIN CERTIFICATE" in shared.namespace.secret("gfs-monitor")["ca.crt"]
    for pod in shared.pods("master"):
        until("commands work in a master's pod", lambda: pod.run("gfs", "ls", "/").code == 0)  # noqa: B023


def test_invitations_go_once_all_have_joined(shared: Release) -> None:
    for role in ("master", "chunkserver"):
        until(f"no {role} is invited", lambda: not shared.namespace.secret(f"gfs-{role}-invitation"))  # noqa: B023


def test_no_secret_is_in_a_log_or_an_event(shared: Release) -> None:
    secrets = [shared.namespace.secret(f"gfs-{name}")["token"] for name in TOKENS]
    secrets.append(
        until("there is a key", lambda: shared.namespace.secret("gfs-s3"))["AWS_SECRET_ACCESS_KEY"]
    )
    logs = [shared.namespace.kubectl("logs", pod.name, "--all-containers") for pod in shared.namespace.pods()]
    said = "\n".join(logs + shared.namespace.events())
    assert "saved a token" in said
    assert not any(secret in said for secret in secrets)


def test_deleted_secrets_return_for_the_same_cluster(shared: Release) -> None:
    names = [f"gfs-{name}" for name in (*TOKENS, "s3", "cluster")]
    cluster = shared.namespace.secret("gfs-cluster")["id"]
    shared.namespace.kubectl("delete", "secrets", *names)
    until("all Secrets are back", lambda: all(map(shared.namespace.secret, names)))
    assert shared.namespace.secret("gfs-cluster")["id"] == cluster
    gateway = shared.pods("gateway")[0]
    serves = ("curl", "--silent", "--fail", f"http://{gateway.ip()}:9000/minio/health/cluster")
    until("the running gateway serves with its new token", lambda: shared.client().run(*serves))
    assert gateway.restarts() == 0
    restart_with_secrets(shared)


def test_removed_user_and_key_are_replaced(shared: Release) -> None:
    key = shared.namespace.secret("gfs-s3")["AWS_ACCESS_KEY_ID"]
    shared.gfs("key", "remove", key)
    shared.gfs("user", "remove", "kubernetes-monitor")
    shared.gfs("user", "remove", "gfs-kube")
    until("there is a new key", lambda: shared.namespace.secret("gfs-s3")["AWS_ACCESS_KEY_ID"] != key)
    until("the monitor has a new token", lambda: works(shared, "gfs-monitor"))


def test_next_leader_takes_over_without_new_tokens(shared: Release) -> None:
    old, token = shared.leader(), shared.namespace.secret("gfs-admin")
    other = next(master for master in shared.json("master", "list") if master["role"] == "follower")
    shared.gfs("master", "transfer-leader", other["name"])
    until("the former controller rests", lambda: "no longer leads" in old.logs("controller").splitlines()[-1])
    shared.namespace.kubectl("delete", "secret", "gfs-monitor")
    until("the new controller acts", lambda: works(shared, "gfs-monitor"))
    assert shared.namespace.secret("gfs-admin") == token
    assert [pod.restarts("controller") for pod in shared.pods("master")] == [0, 0, 0]


def test_pods_start_after_a_new_ca(shared: Release) -> None:
    labels = {"app.kubernetes.io/name": "gfs", "app.kubernetes.io/instance": "gfs", "gfs/token": "true"}
    token = shared.json("user", "add", "idle", "--monitor")["token"]
    metadata = {"name": "idle", "labels": labels}
    shared.namespace.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"token": token}}
    )
    old_ca = shared.namespace.secret("gfs-monitor")["ca.crt"]

    shared.gfs("access", "renew-ca")
    until("no user lacks the new CA", lambda: not shared.json("access", "status")["outdated_users"])
    until(
        "all servers have the new CA",
        lambda: not any(server["problem"] for server in shared.json("access", "status")["servers"]),
    )
    shared.gfs("access", "renew-ca", "--finish")
    restart_with_secrets(shared)
    assert works(shared, "idle")
    until(
        "Prometheus trusts only the new CA",
        lambda: old_ca not in shared.namespace.secret("gfs-monitor")["ca.crt"],
    )
    shared.gfs("user", "remove", "idle")


def test_servers_that_missed_the_renewal_return(shared: Release) -> None:
    leader = shared.leader()
    absent = [next(pod for pod in shared.pods("master") if pod != leader), shared.pods("chunkserver")[0]]
    processes = [process for pod in absent for process in pod.processes()]
    for process in processes:
        os.kill(process, signal.SIGSTOP)
    try:
        leader.sh("gfs access renew-ca; gfs access renew-ca --finish --anyway")
    finally:
        for process in processes:
            os.kill(process, signal.SIGCONT)
    status = "gfs --json --timeout 10s access status | grep -o '\"problem\":[^,]*' | sort | uniq -c"
    until("all six have a certificate", lambda: leader.sh(status).split() == ["6", '"problem":null'])
    restart_with_secrets(shared)
