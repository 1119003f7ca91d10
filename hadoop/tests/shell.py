"""Single calls through the connector. Shell.java lists them."""

from programs import Program


class JavaError(Exception):
    """The class and the message of an exception in Java."""


class Shell:
    def __init__(self, program: Program, settings: dict[str, str]) -> None:
        self._program = program
        self._settings = settings

    def having(self, settings: dict[str, str]) -> "Shell":
        return Shell(self._program, self._settings | settings)

    def __call__(self, call: str, url: str, argument: object = "") -> list[str]:
        settings = [f"{key}={value}" for key, value in self._settings.items()]
        status, *results = self._program.ask(call, url, argument, *settings).split("\t")
        if status != "ok":
            raise JavaError(*results)
        return results

    def resume(self) -> list[str]:
        """Lets a call that has paused go on."""
        return self("resume", "")
