"""Starts and ends the Java programs and Spark jobs of the tests and the benchmark."""

import contextlib
import os
import queue
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

HERE = Path(__file__).parent
TARGET = Path(os.environ["GFS_HADOOP_TARGET"])
CONNECTOR = TARGET / "gfs-hadoop.jar"
ICEBERG = TARGET / "hadoop/iceberg/iceberg.jar"
SPARK = TARGET / "hadoop/spark"
CLIENT_JARS = ("hadoop-client-*", "slf4j-api-*", "log4j-*", "jcl-over-slf4j-*")
# For JVMs that end before the optimising compiler would pay off.
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
TIMEOUT_SECONDS = 600

Command = Sequence[str | Path]


class Program:
    """A running process that reads and prints lines."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self._lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._collect, daemon=True).start()

    def _collect(self) -> None:
        assert self.process.stdout
        with self.process.stdout as output:
            for line in output:
                self._lines.put(line.removesuffix("\n"))
        self._lines.put(None)

    def _next(self) -> str | None:
        try:
            return self._lines.get(timeout=TIMEOUT_SECONDS)
        except queue.Empty:
            raise TimeoutError(f"{self.process.args!r} hangs") from None

    def read(self) -> str:
        line = self._next()
        assert line is not None, f"the program ended with status {self.process.wait(TIMEOUT_SECONDS)}"
        return line

    def send(self, *words: object) -> None:
        print(*words, sep="\t", file=self.process.stdin, flush=True)

    def ask(self, *words: object) -> str:
        self.send(*words)
        return self.read()

    def finish(self) -> list[str]:
        """Closes the input, waits for success, and returns the remaining lines."""
        assert self.process.stdin
        self.process.stdin.close()
        lines = list(iter(self._next, None))
        assert self.process.wait(TIMEOUT_SECONDS) == 0, "\n".join(lines)
        return lines


@contextlib.contextmanager
def started(command: Command, log: Path | None = None, **environment: str) -> Iterator[Program]:
    """Starts a process, and at the end kills it with its children. `log` gets its standard error."""
    with log.open("a") if log else contextlib.nullcontext() as errors:
        process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            encoding="utf-8",
            env=os.environ | environment,
            start_new_session=True,
        )
    try:
        yield Program(process)
    except Exception:
        if log:
            print(f"The end of {log}:\n{log.read_text(errors='replace')[-4000:]}")
        raise
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(TIMEOUT_SECONDS)


def run(command: Command, log: Path | None = None) -> list[str]:
    with started(command, log) as program:
        return program.finish()


def client_java(
    directories: Iterable[Path], jars: Iterable[Path] = (CONNECTOR,), options: Iterable[str] = QUICK_START
) -> list[str]:
    """The start of a command for a JVM with Hadoop's client."""
    path = [*directories, HERE.parent / "src/test/resources", *jars]
    path += [jar for pattern in CLIENT_JARS for jar in sorted(SPARK.glob(f"jars/{pattern}"))]
    return ["java", *options, "-cp", ":".join(map(str, path))]


def java(
    name: str,
    settings: Mapping[str, object],
    *arguments: object,
    jars: Iterable[Path] = (CONNECTOR,),
    options: Iterable[str] = QUICK_START,
) -> Command:
    """The command for a program in src/test/java, with these settings of Hadoop."""
    command = client_java([Path(os.environ["GFS_HADOOP_CLASSES"])], jars, options)
    command += [f"-Dsetting.{key}={value}" for key, value in settings.items()]
    return [*command, f"io.gfs.hadoop.testing.{name}", *map(str, arguments)]


def spark_settings(directory: Path) -> dict[str, str]:
    """Settings that load the connector, and keep Spark on loopback and in this directory."""
    return {
        "spark.master": "local[2]",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.extraClassPath": str(CONNECTOR),
        "spark.executor.extraClassPath": str(CONNECTOR),
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.local.dir": str(directory),
        "spark.sql.warehouse.dir": (directory / "warehouse").as_uri(),
        "spark.sql.shuffle.partitions": "4",
    }


def write_spark_defaults(directory: Path, defaults: str) -> Path:
    """Writes spark-defaults.conf, with these lines at its end."""
    options = " ".join([*QUICK_START, f"-Djava.io.tmpdir={directory}"])
    settings = spark_settings(directory)
    settings["spark.driver.extraJavaOptions"] = settings["spark.executor.extraJavaOptions"] = options
    file = directory / "spark-defaults.conf"
    file.write_text("".join(f"{key} {value}\n" for key, value in settings.items()) + defaults)
    return file


def spark_job(name: str, directory: Path, defaults: str, *arguments: object) -> Command:
    """The command for a job in jobs/. `defaults` has the format of spark-defaults.conf."""
    file = write_spark_defaults(directory, defaults)
    # Spark also makes temporary files in its working directory.
    submit: Command = ["env", "-C", directory, SPARK / "bin/spark-submit", "--properties-file", file]
    return [*submit, HERE / f"jobs/{name}.py", *map(str, arguments)]
