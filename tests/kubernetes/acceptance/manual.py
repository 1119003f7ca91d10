"""The commands of docs/run/kubernetes.md work as they are written."""

import re
from collections.abc import Iterator

import pytest

from frame import IMAGE, PROJECT, Namespace, get, helm, kubectl, run, until
from frame.namespaces import LABEL

FIRST_SECTION = "From nothing to a volume and a bucket"
COMMANDS_MAX = 10
# As long as the waits of the page together.
SECONDS = 1200


def blocks(heading: str) -> list[str]:
    """The blocks of commands in a section of the page."""
    page = (PROJECT / "docs/run/kubernetes.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def follow(*commands: str) -> str:
    """Types commands in the root of the project. The test cluster has the image already, and no registry."""
    repository, tag = IMAGE.split(":")
    script = "\n".join([f"cd '{PROJECT}'", f"export IMAGE={repository} TAG={tag}", *commands])
    return run("bash", "-e", "-c", script, seconds=SECONDS).out


@pytest.fixture
def namespace_of_page() -> Iterator[Namespace]:
    """The page makes it; this only removes it."""
    namespace = Namespace("gfs")
    yield namespace
    if get("namespace", namespace.name):
        print(namespace.report())
        kubectl("label", "namespace", namespace.name, f"{LABEL}=")
        namespace.kubectl("delete", "pod", "trial", "--ignore-not-found", "--grace-period=1")
        namespace.remove()


def test_first_section_has_at_most_ten_commands() -> None:
    text = re.sub(r"<<END\n.*?\nEND|\\\n", "", "".join(blocks(FIRST_SECTION)), flags=re.DOTALL)
    assert 0 < len(text.splitlines()) <= COMMANDS_MAX


def test_notes_work_right_after_the_installation(namespace: Namespace) -> None:
    namespace.install({"volumes": {"enabled": False}}, wait=False)
    notes = helm("get", "notes", "gfs", f"--namespace={namespace.name}").splitlines()
    commands = [line for line in notes if line.startswith("  ")]
    assert len(commands) == 3
    assert "made a new cluster" in follow(*commands)


def test_page_leads_to_a_volume_and_a_bucket(namespace_of_page: Namespace) -> None:
    build, *rest = blocks(FIRST_SECTION)
    assert build.startswith("export IMAGE=")
    assert follow(*rest).endswith("\nhello\n")
    assert " fuse.gfs " in namespace_of_page.pod("trial").sh("grep ' /shared ' /proc/mounts")
    assert "Created" in follow(*blocks("See what it does"))

    follow(blocks("A key for one bucket")[0].replace("kubectl create", "kubectl --namespace gfs create"))
    follow(
        "kubectl --namespace gfs delete pod trial --grace-period=1",
        rest[1].replace("gfs-s3", "photos-key"),
        rest[2],
    )

    follow(*blocks("A master has lost its disk"))
    until("master 0 has an empty disk", lambda: namespace_of_page.events("Joining"))
    namespace_of_page.pod("gfs-master-0").wait()
    assert until("master 0 answers", lambda: follow(rest[-1])) == "hello\n"
