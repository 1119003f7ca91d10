"""One command makes a secured cluster, which outlives its pods."""

import shutil
from pathlib import Path

import pytest

from frame import CHART, Namespace, Release, helm, stays, until

# Signs a request with the key of the Secret. The arguments are a path, and further flags.
S3 = """
s3() {
    curl --silent --show-error --fail-with-body --aws-sigv4 "aws:amz:$AWS_REGION:s3" \\
        --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header x-amz-content-sha256:UNSIGNED-PAYLOAD \\
        "$AWS_ENDPOINT_URL$@"
}
"""
UI = "http://gfs-ui:7080"


@pytest.fixture(scope="module")
def installed(shared_namespace: Namespace) -> Release:
    """Without volumes, whose driver needs privileges."""
    shared_namespace.enforce("restricted")
    gateway, ui = {"count": 2, "buckets": ["photos"]}, {"enabled": True, "url": UI}
    release = shared_namespace.install({"volumes": {"enabled": False}, "gateway": gateway, "ui": ui})
    release.gfs("put", "/usr/bin/bash", "/program")
    return release


def test_one_command_makes_a_secured_cluster(installed: Release) -> None:
    status = installed.json("cluster", "status")
    assert status["access"] == "closed"
    assert (len(status["masters"]), len(status["chunkservers"])) == (3, 3)
    assert "".join(installed.namespace.events("Created")).count("made a new cluster") == 1
    assert "is secured" in installed.client().run("env", "GFS_TOKEN_FILE=", "gfs", "ls", "/", check=False).err
    for component in ("master", "chunkserver", "gateway", "ui"):
        assert [pod.name for pod in installed.pods(component) if pod.restarts()] == []


def test_s3_works_through_the_service(installed: Release) -> None:
    pod = installed.namespace.start_pod("s3", container={"envFrom": [{"secretRef": {"name": "gfs-s3"}}]})
    pod.sh(S3 + "s3 /photos/one --upload-file /usr/bin/bash; s3 /photos/one | cmp - /usr/bin/bash")
    buckets = pod.sh(S3 + "s3 /second --request PUT; s3 /")
    assert buckets.count("<Name>") == 2
    assert "<Name>second</Name>" in buckets
    assert (
        pod.sh('curl --silent --output /dev/null --write-out "%{http_code}" $AWS_ENDPOINT_URL/photos/one')
        == "403"
    )

    old = {gateway.name for gateway in installed.pods("gateway")}
    loop = "for n in {1..3000}; do [[ ! -e /tmp/stop ]] || break; s3 /photos -I >/dev/null; sleep .2; done"
    pod.sh(f"{S3} ({loop}; echo done) </dev/null >/tmp/said 2>&1 &")
    installed.namespace.kubectl("rollout", "restart", "deployment/gfs-gateway")
    until("the gateways are new", lambda: not old & {gateway.name for gateway in installed.pods("gateway")})
    assert until("the requests have ended", lambda: pod.sh("touch /tmp/stop; cat /tmp/said")) == "done\n"


def test_web_ui_shows_files_only_after_a_login(installed: Release) -> None:
    client = installed.client()
    curl = f"curl --silent --show-error --location --header Origin:{UI}"
    until("the Service leads to the form", lambda: 'name="token"' in client.sh(f"{curl} {UI}"))
    log_in = f"{curl} {UI} --cookie-jar /tmp/cookies --output /dev/null --data-urlencode"
    assert client.sh(f"{log_in} token=wrong --write-out %{{http_code}}") == "403"
    home = client.sh(f"{log_in} token@/secret/token --fail --write-out %{{url_effective}}")
    download = f"{curl} '{home}download?path=/program'"
    client.sh(f"{download} --cookie /tmp/cookies | cmp - /usr/bin/bash")
    assert 'name="token"' in client.sh(download)


def test_cluster_returns_with_new_addresses(installed: Release) -> None:
    servers = installed.pods("master") + installed.pods("chunkserver")
    addresses = [pod.ip() for pod in servers]
    installed.namespace.kubectl("delete", "pods", *(pod.name for pod in servers))
    installed.wait()
    assert not set(addresses) & {pod.ip() for pod in servers}
    installed.client().sh("gfs --timeout 2min cat /program | cmp - /usr/bin/bash")


def test_budget_keeps_the_second_master(installed: Release) -> None:
    node = installed.namespace.pod("gfs-master-1").node()
    # The evicted master can't return while its node is cordoned.
    installed.namespace.kubectl("cordon", node.name)
    try:
        until("a master may be evicted", lambda: installed.namespace.evict("gfs-master-1").code == 0)
        assert "disruption budget" in installed.namespace.evict("gfs-master-2").err
    finally:
        node.uncordon()
    installed.wait()


def test_no_call_fails_while_each_server_restarts(installed: Release) -> None:
    with installed.load() as load:
        for pod in installed.pods("master") + installed.pods("chunkserver"):
            pod.delete()
            pod.wait()
            until("all replicas are back", lambda: installed.gfs("fsck"))
            load.progress()


def test_new_chart_keeps_servers_and_secrets(installed: Release, tmp_path: Path) -> None:
    def state() -> object:
        secrets = [installed.namespace.secret(f"gfs-{name}") for name in ("admin", "gateway", "s3")]
        return secrets, [pod.uid() for pod in installed.pods("master") + installed.pods("chunkserver")]

    before = state()
    chart = shutil.copytree(CHART, tmp_path / "chart")
    lines = (chart / "Chart.yaml").read_text().splitlines()
    (chart / "Chart.yaml").write_text(
        "\n".join("version: 99.0.0" if line.startswith("version:") else line for line in lines)
    )
    flags = [
        f"--namespace={installed.namespace.name}",
        "--reuse-values",
        "--set=gateway.buckets={photos,videos}",
    ]
    helm("upgrade", "gfs", chart, *flags)
    until("the new bucket exists", lambda: installed.gfs("stat", "/buckets/videos"))
    stays("no server or Secret has changed", lambda: state() == before, 15)


def test_smallest_cluster_runs_beside_another(installed: Release) -> None:
    one = {"count": 1}
    values = {"master": one, "chunkserver": one, "gateway": {"count": 0}, "cluster": {"replication": 1}}
    small = installed.namespace.install(values | {"volumes": {"enabled": False}}, name="small")
    small.client().sh("gfs put /usr/bin/bash /own; gfs cat /own | cmp - /usr/bin/bash")
    assert small.json("cluster", "status")["cluster"] != installed.json("cluster", "status")["cluster"]
    assert installed.client().run("gfs", "stat", "/own", check=False).code == 3
    assert small.namespace.secret("small-s3") == {}
