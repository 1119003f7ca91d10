"""The calls of `Gfs` for old versions and object locks."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from . import _native
from ._errors import InvalidInputError
from ._process import PerProcess
from ._values import (
    Attributes,
    Location,
    ObjectLock,
    Path,
    Retention,
    Versioning,
    encode_retention,
    from_ns,
    is_compliance,
    parse_attributes,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class FileVersion:
    """One version of a path: a file, or a delete marker."""

    key: str
    """In a list: the path below the listed directory. Otherwise empty."""
    id: str
    """Such as `e17`, `d18` for a delete marker, or `null`."""
    file: Attributes | None
    """`None` for a delete marker. `Gfs.read` and `Gfs.open` take `file.id`."""
    modified: datetime
    old_since: datetime | None
    """When a newer version came. `None` for the latest one."""

    def is_latest(self) -> bool:
        """Whether this is the current file, or the marker that has deleted it."""
        return self.old_since is None

    def is_marker(self) -> bool:
        """Whether this is a delete marker."""
        return self.file is None


def _parse(fields: dict[str, Any]) -> FileVersion:
    file, old_since = fields["file"], fields["old_since_ns"]
    return FileVersion(
        key=fields["key"],
        id=fields["id"],
        file=None if file is None else parse_attributes(file),
        modified=from_ns(fields["modified_ns"]),
        old_since=None if old_since is None else from_ns(old_since),
    )


class VersionCalls:
    """A part of `Gfs`."""

    _connection: PerProcess[_native.Connection]

    def _versions(self) -> _native.Versions:
        return self._connection.get().versions()

    def set_versioning(
        self, directory: Location, versioning: Versioning | Literal["on", "suspended", "off"]
    ) -> Attributes:
        """Sets whether a directory keeps the files that are replaced or removed below it.

        Raises:
            InvalidInputError: A directory above or below has versions, or the directory is locked.
            NotEmptyError: For "off", while it has old versions.
        """
        return parse_attributes(self._versions().set_versioning(directory, versioning))

    def set_object_lock(self, directory: Location, lock: ObjectLock) -> Attributes:
        """Gives an empty directory versions and an object lock for good, or changes its lock's settings.

        Raises:
            NotEmptyError, InvalidInputError.
            PermissionDeniedError: Only administrators may do this.
        """
        default, longest = lock.default, lock.longest
        fields = {
            "default": None if default is None else (is_compliance(default[0]), default[1].total_seconds()),
            "longest_seconds": None if longest is None else longest.total_seconds(),
        }
        return parse_attributes(self._versions().set_object_lock(directory, fields))

    def versions(self, path: Path) -> list[FileVersion]:
        """All versions of a path, the newest first. Empty if it has none, and no file is there."""
        return [_parse(fields) for fields in self._versions().of_path(path)]

    def file_version(self, path: Location, version: str | None = None) -> FileVersion:
        """One version of a path. By default the latest: the current file, or the marker that has deleted it.

        Raises:
            NotFoundError.
        """
        return _parse(self._versions().look_up(path, version))

    def old_versions(self, directory: Location, *, prefix: str = "") -> Iterator[FileVersion]:
        """The old versions and delete markers below a directory, by key and the newest first.

        The directory has versions or lies below one that has, and need not exist any more.
        """
        entries = self._versions().old(directory, prefix)
        # Errors come from the call, not from the later loop.
        first = entries.next()
        return iter(()) if first is None else map(_parse, itertools.chain((first,), iter(entries.next, None)))

    def mark_deleted(self, path: Location) -> str:
        """Deletes a path as S3 does: adds a delete marker even if no file is there, and returns its id.

        Raises:
            InvalidInputError: No directory above the path has versions.
        """
        return self._versions().mark_deleted(path)

    def remove_version(self, path: Location, version: str, *, bypass_governance: bool = False) -> None:
        """Moves one version to the trash. If it was the latest, the next one takes its place.

        Raises:
            NotFoundError.
            ProtectedError: It has a retention or a legal hold. Administrators can bypass governance.
        """
        self._versions().remove(path, version, bypass_governance)

    def restore_version(self, path: Location, version: str | None = None) -> Attributes:
        """Makes an old version the current file. By default, brings back the file that was deleted last.

        Raises:
            NotFoundError.
            AlreadyExistsError: Without `version`, if a file is there.
            InvalidInputError: The version is a delete marker.
        """
        return parse_attributes(self._versions().restore(path, version))

    def retain(
        self,
        path: Location,
        retention: Retention | None = None,
        *,
        version: str | None = None,
        clear: bool = False,
        legal_hold: bool | None = None,
        bypass_governance: bool = False,
    ) -> Attributes:
        """Sets the retention or the legal hold of a file in a locked directory. What is not named stays.

        Args:
            path: The file.
            retention: The new retention.
            version: Changes this version instead of the current one.
            clear: Ends the retention.
            legal_hold: Begins or ends the legal hold.
            bypass_governance: Lets an administrator shorten, end or convert a governance retention.

        Raises:
            NotFoundError.
            ProtectedError: The retention would get weaker.
            InvalidInputError: The directory has no lock, or the date is past or too far ahead.
        """
        if clear and retention is not None:
            raise InvalidInputError("retention and clear exclude each other: give one of them")
        options = {
            "version": version,
            "retention": None if retention is None else encode_retention(retention),
            "clear": clear,
            "legal_hold": legal_hold,
            "bypass_governance": bypass_governance,
        }
        return parse_attributes(self._versions().retain(path, options))
