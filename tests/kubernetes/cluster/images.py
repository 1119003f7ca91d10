"""images.py GFS GFS_KUBE [OLD_GFS]: gives each node the images with these programs. Runs in the cluster.

An image is the base that `install` has built, a layer with gfs, and one with gfs-kube. A node gets only the
layers that it lacks, so that another program takes seconds.
"""

import copy
import hashlib
import json
import os
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[3]
RUN = Path(os.environ["RUN"])
LAYERS = RUN / "layers"
OCI = "application/vnd.oci.image"

Json = Any


def file_of(digest: str) -> Path:
    """The blob with this digest, of the base or of this cluster."""
    name = digest.removeprefix("sha256:")
    return RUN / "base" / name if (RUN / "base" / name).exists() else LAYERS / name


def describe(kind: str, digest: str) -> Json:
    """An OCI descriptor."""
    return {"mediaType": f"{OCI}.{kind}", "digest": digest, "size": file_of(digest).stat().st_size}


def store(data: bytes) -> str:
    """Returns the digest of the new blob."""
    digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
    if not file_of(digest).exists():
        file_of(digest).write_bytes(data)
    return digest


def make_layer(program: Path, install: Callable[[Path, Path], None]) -> str:
    """Returns the digest of a layer with what `install` puts below /usr. Each is made only once."""
    sources = [
        program,
        *(path for path in sorted((PROJECT / "deploy").iterdir()) if os.access(path, os.X_OK)),
    ]
    state = [(path, path.stat().st_size, path.stat().st_mtime_ns) for path in sources if path.is_file()]
    note = LAYERS / f"{hashlib.sha256(repr(state).encode()).hexdigest()}.digest"
    if not note.exists():
        with tempfile.TemporaryDirectory() as root:
            install(program, Path(root, "usr"))
            tar = ["tar", "--create", "--sort=name", "--mtime=@0", "--directory", root, "usr"]
            note.write_text(store(subprocess.check_output(tar)))
    return note.read_text()


def install_gfs(program: Path, prefix: Path) -> None:
    """As the first stage of the Containerfile does."""
    subprocess.check_output([PROJECT / "deploy/install", program, prefix])
    subprocess.check_call(["strip", "--strip-debug", prefix / "bin/gfs"])


def install_as(name: str) -> Callable[[Path, Path], None]:
    """Installs only the program itself."""

    def install(program: Path, prefix: Path) -> None:
        (prefix / "bin").mkdir(parents=True)
        subprocess.check_call(["strip", "--strip-debug", "-o", prefix / "bin" / name, program])

    return install


def make_image(name: str, base: Json, layers: list[str]) -> Json:
    """Returns the image's entry for an index."""
    config = copy.deepcopy(base)
    config.pop("history", None)
    # Images with the same layers get different ids.
    config["config"]["Labels"] = {"name": name}
    config["rootfs"]["diff_ids"] += layers
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{OCI}.manifest.v1+json",
        "config": describe("config.v1+json", store(json.dumps(config).encode())),
        "layers": [describe("layer.v1.tar", digest) for digest in config["rootfs"]["diff_ids"]],
    }
    entry = describe("manifest.v1+json", store(json.dumps(manifest).encode()))
    return entry | {"annotations": {"io.containerd.image.name": name}}


def make_images(gfs: Path, gfs_kube: Path, old_gfs: Path | None = None) -> list[Json]:
    """The images that frame/pods.py names, and the one that holds a pod's namespaces."""
    base = json.loads(
        file_of(json.loads((RUN / "base/manifest.json").read_text())["config"]["digest"]).read_text()
    )
    empty = base | {
        "config": {"Entrypoint": ["/usr/bin/pause", "-P"]},
        "rootfs": {"type": "layers", "diff_ids": []},
    }
    pause = make_layer(Path(os.environ["K8S_DIR"], "debian/usr/bin/catatonit"), install_as("pause"))
    images = [make_image("localhost/pause:test", empty, [pause])]
    for tag, program in {"test": gfs, "again": gfs, "old": old_gfs}.items():
        if program:
            beside = program.with_name("gfs-kube")
            kube = make_layer(
                beside if tag == "old" and beside.exists() else gfs_kube, install_as("gfs-kube")
            )
            images.append(make_image(f"localhost/gfs:{tag}", base, [make_layer(program, install_gfs), kube]))
    return images


def send(node: Path, images: list[Json]) -> None:
    """Imports the images that differ from those of the node."""
    ctr = [
        "nsenter",
        "--target",
        (node / "pid").read_text().strip(),
        "--mount",
        "--net",
        "ctr",
        "-n",
        "k8s.io",
    ]
    rows = map(str.split, subprocess.check_output([*ctr, "images", "list"], text=True).splitlines())
    present = {row[0]: row[2] for row in rows}
    images = [
        new for new in images if present.get(new["annotations"]["io.containerd.image.name"]) != new["digest"]
    ]
    if not images:
        return
    blobs = {image["digest"] for image in images}
    for image in images:
        manifest = json.loads(file_of(image["digest"]).read_text())
        blobs |= {blob["digest"] for blob in [manifest["config"], *manifest["layers"]]}
    blobs -= set(subprocess.check_output([*ctr, "content", "list", "--quiet"], text=True).split())
    files = {f"blobs/{digest.replace(':', '/')}": file_of(digest) for digest in blobs}
    files["oci-layout"] = file_of(store(b'{"imageLayoutVersion": "1.0.0"}'))
    files["index.json"] = file_of(store(json.dumps({"schemaVersion": 2, "manifests": images}).encode()))
    command = [*ctr, "images", "import", "-"]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as importer,
        tarfile.open(fileobj=importer.stdin, mode="w|", bufsize=1 << 16) as archive,
    ):
        for name, file in files.items():
            archive.add(file, name)
    if importer.returncode:
        sys.exit(f"error: {node.name} can't import the images: see {RUN}/log")


if __name__ == "__main__":
    LAYERS.mkdir(exist_ok=True)
    made = make_images(*map(Path, sys.argv[1:]))
    for folder in sorted(RUN.glob("node?")):
        send(folder, made)
    (RUN / "images").write_text(
        "".join(f"{image['annotations']['io.containerd.image.name']}\n" for image in made)
    )
