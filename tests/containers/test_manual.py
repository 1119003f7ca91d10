"""The manual's commands for containers, and what its pages promise about them. `docker` is Podman."""

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from steps import (
    block,
    heading,
    inline,
    inspect,
    new_content,
    reboot,
    replaced,
    s3,
    sh,
    store,
    until,
    wait_until_healthy,
)

SINGLE = "run/single.md"
BUILD, RUN = re.split(r"(?=docker run)", block(SINGLE, "docker build"))
STATUS = "docker exec s3 gfs cluster status"


@pytest.fixture(autouse=True)
def clean_up() -> Iterator[None]:
    """Pytest shows the logs only after a failure."""
    yield
    print(sh("for name in $(podman ps -a --format {{.Names}}); do podman logs -n --tail 30 $name 2>&1; done"))
    sh("podman rm --all --force --time 0; podman volume rm --all; podman network prune --force")


@pytest.fixture
def image() -> None:
    """Builds the image only if it is missing. Tests of a build command replace it."""
    sh(f"podman image exists gfs && exit\n{BUILD}")


def test_one_container_serves_s3_and_keeps_its_data() -> None:
    assert "All files can be read" in sh(BUILD + RUN)
    wait_until_healthy("s3")
    assert sh("docker exec s3 id -u") == "999\n"
    assert re.findall("<Name>(.*?)</Name>", s3("GET", "/")[1]) == ["backups", "photos"]
    is_kept = store("/photos/first")
    assert s3("GET", "/photos/first", key="")[0] == 403
    assert s3("GET", "/photos/first", key="admin:another-secret")[0] == 403

    said = sh(inline(SINGLE, "docker exec s3 gfs key create"))
    key = ":".join(re.findall(r"AWS_(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=(\S+)", said))
    assert store("/photos/second", key)()
    assert s3("PUT", "/backups/second", "refused", key)[0] == 403

    # After ten seconds Podman kills the container, and its exit code is 137.
    sh("docker stop s3")
    assert inspect("s3")["State"]["ExitCode"] == 0
    sh("docker start s3")
    wait_until_healthy("s3")
    assert is_kept()

    is_kept_too = store("/backups/third")
    sh(f"docker kill s3\ndocker rm s3\n{RUN}")
    assert is_kept()
    assert is_kept_too()


@pytest.mark.usefixtures("image")
def test_new_volume_works_with_any_user() -> None:
    assert "All files can be read" in sh(replaced(RUN, "docker run", "docker run --user 4321:4321"))
    assert sh("docker exec s3 stat --format %u /data/master") == "4321\n"
    assert store("/photos/first")()


@pytest.mark.usefixtures("image")
def test_error_says_how_to_fix_a_host_directory(tmp_path: Path) -> None:
    error = sh(f"! docker run --rm -v {tmp_path}:/data gfs 2>&1")
    [advice] = re.findall("`(chown .*?)`", error)
    sh(replaced(advice, "/data", str(tmp_path)))
    sh(replaced(RUN, "-v s3:", f"-v {tmp_path}:"))
    assert store("/photos/first")()
    assert {"master", "chunks", "token"} <= set(os.listdir(tmp_path))


@pytest.fixture
def machines() -> Iterator[list[subprocess.Popen[str]]]:
    """Makes this machine 10.0.0.1, and the namespaces m2 and m3 two more. Ends the servers in the list."""
    sh("""
        ip link add lan up type bridge
        ip address add 10.0.0.1/24 dev lan
        for n in 2 3; do
            ip netns add m$n
            ip link add m$n up master lan type veth peer name eth0 netns m$n
            nsenter --net=/run/netns/m$n sh -ec "
                ip address add 10.0.0.$n/24 dev eth0; ip link set eth0 up; ip link set lo up"
        done
    """)
    servers: list[subprocess.Popen[str]] = []
    yield servers
    for server in servers:
        server.kill()
        server.wait()


@pytest.mark.usefixtures("image")
def test_one_container_grows_into_a_cluster(machines: list[subprocess.Popen[str]], tmp_path: Path) -> None:
    sh(RUN)
    content = new_content()
    assert s3("PUT", "/photos/first", content)[0] == 200
    sh(block(SINGLE, "--advertise 10.0.0.1"))
    wait_until_healthy("s3")

    for command in block(SINGLE, "--invited").splitlines():
        invitation = sh(inline(SINGLE, f"docker exec s3 gfs invite {command.split()[1]}"))
        for n in (2, 3):
            words = replaced(replaced(command, "10.0.0.2", f"10.0.0.{n}"), "/srv", f"{tmp_path}/{n}").split()
            machine = ["nsenter", f"--net=/run/netns/m{n}"]
            machines.append(server := subprocess.Popen(machine + words, stdin=subprocess.PIPE, text=True))
            print(invitation, file=server.stdin, flush=True)
    until("all have joined", lambda: re.search("(?s)follower.*follower.*3 of 3 alive", sh(STATUS)))
    sh(re.sub(".*# only with several drives", "", block(SINGLE, "docker exec s3 gfs set -R")))
    until("the data is safe", lambda: "survives the loss of any one of its 3 machines" in sh(STATUS))

    token = tmp_path / "token"
    token.write_text(sh(inline("run/web-ui.md", "docker exec s3 cat")))
    sh("docker kill s3")
    assert sh(f"GFS_TOKEN_FILE={token} gfs --masters 10.0.0.2:7000 cat /photos/first") == content


@pytest.mark.usefixtures("image")
def test_one_of_four_drives_is_replaced() -> None:
    def mount(drive: int) -> None:
        sh(f"mount -t tmpfs -o size=8g,uid=999,mode=755 tmpfs /mnt/disk{drive}")

    def restart() -> None:
        sh("docker restart s3")
        wait_until_healthy("s3")

    sh("mount -t tmpfs tmpfs /mnt; install -d -o 999 /mnt/disk{1..4}")
    for drive in (1, 2, 3, 4):
        mount(drive)
    sh(block(SINGLE, "/mnt/disk1"))
    wait_until_healthy("s3")
    assert s3("PUT", "/photos")[0] == 200
    objects = [store(f"/photos/{number}") for number in range(4)]

    # The first drive has a master, and the token that commands have used so far.
    sh("umount /mnt/disk1")
    restart()
    until("the status names the drive", lambda: "/data1" in sh(STATUS))
    objects.append(store("/photos/meanwhile"))
    assert all(is_kept() for is_kept in objects)
    assert os.listdir("/mnt/disk1") == []

    mount(1)
    restart()
    until("the drive is rebuilt", lambda: "4 of 4 alive" in sh(f"docker exec s3 gfs fsck\n{STATUS}"))
    until("its master votes", lambda: "loss of 1 master" in sh(STATUS))
    # Now the new drive's master is needed, and some objects may have their last replica there.
    sh("umount /mnt/disk2 /mnt/disk4")
    restart()
    assert all(is_kept() for is_kept in objects)


def test_compose_file_of_one_container() -> None:
    with ThreadPoolExecutor() as background:
        up = background.submit(sh, heading("deploy/compose.single.yaml"))
        # `up --wait` waits for the health checks, which systemd would start.
        while wait([up], timeout=2).not_done:
            sh("podman healthcheck run deploy-s3-1 || true")
        up.result()
    assert inspect("deploy-s3-1")["State"]["Health"]["Status"] == "healthy"
    is_kept = store("/backups/first")
    reboot()
    wait_until_healthy("deploy-s3-1")
    assert is_kept()


@pytest.mark.usefixtures("image")
def test_compose_file_that_was_for_minio(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(block("from-minio.md", "services:"))
    sh(f"docker compose -p old -f {tmp_path}/compose.yaml up -d")
    wait_until_healthy("old-minio-1")
    key = "minio-admin:choose-a-secret"
    assert s3("PUT", "/photos", key=key)[0] == 200
    assert store("/photos/first", key)()
    sh("docker exec old-minio-1 curl -fsS http://127.0.0.1:9000/minio/health/live")
    assert "<html" in sh("curl -fsSL http://127.0.0.1:9001/")


def test_compose_cluster_survives_kills_and_a_reboot() -> None:
    recipe = block("run/install.md", "deploy/compose.yaml")
    assert recipe.split() == re.sub("#.*", "", heading("deploy/compose.yaml")).split()
    sh(recipe)
    status = recipe.splitlines()[-1]
    # The data is made and compared in the client's container, so that it doesn't depend on Compose's streams.
    shell = replaced(status, "client cluster status", "--entrypoint bash client -eo pipefail -c")
    compare = f"{shell} 'gfs cat /before /after | cmp - <(seq 400000)'"

    def wait_until_whole() -> None:
        until("all servers are up", lambda: "loss of 1 master and 2 chunkservers" in sh(status))

    wait_until_whole()
    [leader] = re.findall(r"^leader (master-\d)", sh(status), re.M)
    victims = f"deploy-{leader}-1", "deploy-chunkserver-1-1"
    for container in victims:
        wait_until_healthy(container)
    sh(f"{shell} 'seq 200000 | gfs put - /before'")
    sh(f"podman kill {' '.join(victims)}")
    sh(f"{shell} 'seq 200001 400000 | gfs put - /after'")
    sh(compare)

    # Podman starts a server again after a crash, but not after `podman kill`.
    os.kill(inspect("deploy-chunkserver-2-1")["State"]["Pid"], signal.SIGKILL)
    until("it has restarted", lambda: inspect("deploy-chunkserver-2-1")["RestartCount"])
    sh(f"podman start {' '.join(victims)}")
    wait_until_whole()

    # The containers may get other IP addresses.
    reboot()
    wait_until_whole()
    sh(compare)
