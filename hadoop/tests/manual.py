"""Runs the recipes of the manual as they are written."""

import os
import re
import subprocess
from pathlib import Path

from gfs_cluster import GfsCluster
from programs import HERE, SPARK, TIMEOUT_SECONDS

PAGE = HERE.parent.parent / "docs/use/hadoop.md"


def block(words: str) -> str:
    """The one block of code that has these words."""
    (found,) = (
        code for code in re.findall(r"```\w+\n(.*?)```", PAGE.read_text(), re.DOTALL) if words in code
    )
    return str(found)


def run(script: str, cluster: GfsCluster, directory: Path) -> subprocess.CompletedProcess[str]:
    """Runs a script as the cluster's administrator. The directory is its home, and has Spark's settings."""
    environment = {
        "GFS_MASTERS": cluster.masters,
        "GFS_TOKEN_FILE": str(cluster.token_file),
        "HOME": str(directory),
        "PATH": f"{SPARK / 'bin'}:{os.environ['PATH']}",
        "SPARK_CONF_DIR": str(directory),
    }
    return subprocess.run(
        ["bash", "-ec", f'gfs() {{ "$GFS_BIN" "$@"; }}\n{script}'],
        cwd=directory,
        env=os.environ | environment,
        umask=0o022,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
