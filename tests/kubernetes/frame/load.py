"""Calls to gfs that go on while a test disturbs the cluster."""

import secrets

from frame.commands import until
from frame.pods import Pod

# Each call is a process of its own, so it finds the masters anew, as that of a new pod would.
LOOP = r"""
cd "/tmp/$0"
call() {
    said=$("$@" 2>&1) && echo >>calls && return
    echo "$(date +%T) $*: ${said//$'\n'/ }" >>failures
    return 1
}
append() { echo "$1" | gfs append --records "/$0/log"; }
put() { gfs put --force sample "/$0/file-$1"; }
compare() { gfs cat "/$0/file-$1" | cmp - sample; }
for ((round = 0; round < $1; round++)); do
    [[ ! -e stop ]] || break
    call append $round && echo $round >>appended
    call put $((round % $2)) && call compare $((round % $2))
    sleep 0.5
done
touch stopped
"""
# More than an hour: a load that nobody stops ends by itself.
ROUNDS_MAX = 10_000
# The files are replaced in turn, so that there is little to repair after a loss.
FILES = 8


class Load:
    """Appends records, and writes and reads files, in a pod."""

    def __init__(self, pod: Pod) -> None:
        self._pod = pod
        self._name = f"load-{secrets.token_hex(2)}"
        pod.run("mkdir", f"/tmp/{self._name}")
        self._pod.run("tee", f"/tmp/{self._name}/loop", input=LOOP)
        self._sh(f"""
            touch calls failures appended
            head -c 100000 /dev/urandom >sample
            gfs mkdir /{self._name}
            setsid bash -o pipefail -c "$(<loop)" {self._name} {ROUNDS_MAX} {FILES} </dev/null >output 2>&1 &
        """)

    def _sh(self, script: str) -> str:
        return self._pod.sh(f"cd /tmp/{self._name}\n{script}")

    def calls(self) -> int:
        """How many calls have succeeded."""
        return int(self._sh("wc -l <calls"))

    def failures(self) -> list[str]:
        """The calls that have failed, each with its time and its error."""
        return self._sh("cat failures").splitlines()

    def progress(self) -> None:
        """Waits for another round of calls."""
        wanted = self.calls() + 3
        until("calls succeed", lambda: self.calls() >= wanted or self.failures())

    def stop(self) -> None:
        """Lets the running round finish."""
        self._sh("touch stop")
        until("the load has stopped", lambda: self._sh("ls stopped"))

    def check(self) -> None:
        """Fails if a call has failed, or if the records are not those that were appended."""
        failures = self.failures()
        assert not failures, f"{len(failures)} calls failed, {self.calls()} succeeded:\n" + "\n".join(
            failures
        )
        appended = self._sh("cat appended").split()
        found = self._sh(f"gfs cat --records /{self._name}/log").split()
        assert found == appended, f"appended {appended}, but read {found}"
        print(f"none of {self.calls()} calls failed")
