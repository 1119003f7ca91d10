"""Moves of many entries. All renames are planned first, so that none replaces an entry that another moves."""

import contextlib
import posixpath
from collections import Counter
from pathlib import PurePosixPath
from typing import NamedTuple

from ._connection import Gfs
from ._errors import InvalidInputError, NotDirectoryError, NotEmptyError, NotFoundError
from ._values import UNFINISHED, Attributes, Changes


class Move(NamedTuple):
    source: str
    target: str


class Moves:
    """Nothing is copied or deleted: a failure leaves each entry at its old or its new place."""

    def __init__(self, gfs: Gfs) -> None:
        self._gfs = gfs
        self._renames: list[Move] = []
        # Directories whose entries move one by one, with their permissions. Outer ones come first.
        self._emptied: dict[Move, int] = {}

    def add_rename(self, source: str, target: str) -> None:
        self._renames.append(Move(source, target))

    def add_merge(self, source: str, target: str, depth: int | None) -> None:
        """Moves an entry. If both are directories, or `depth` is set, moves the entries of the directory."""
        self._add_merge(Move(source, target), self._gfs.stat(source, follow_symlinks=False), depth)

    def _add_merge(self, move: Move, entry: Attributes, depth: int | None) -> None:
        there = self._directory_at(move.target) if entry.is_dir() else None
        if not entry.is_dir() or (there is None and depth is None):
            self._renames.append(move)
        elif depth != 0 and (there is None or there.id != entry.id):
            self._emptied[move] = entry.permissions
            for child in self._gfs.scandir(move.source):
                if not UNFINISHED.fullmatch(child.name):
                    below = Move(*(posixpath.join(directory, child.name) for directory in move))
                    self._add_merge(below, child, depth and depth - 1)

    def _directory_at(self, path: str) -> Attributes | None:
        try:
            entry = self._gfs.stat(path)
        except (NotFoundError, NotDirectoryError):
            return None
        return entry if entry.is_dir() else None

    def run(self, changes: Changes) -> None:
        renames = self._checked_renames()
        for move, permissions in self._emptied.items():
            if self._directory_at(move.target) is None:
                self._gfs.mkdir(move.target, parents=True, permissions=permissions)
        for source, target in renames:
            self._gfs.rename(source, target, replace=True, parents=True, **changes)
        targets = {move.target for move in self._emptied}
        for move in reversed(self._emptied):
            # Entries that have arrived meanwhile, or are too deep, keep their directory.
            with contextlib.suppress(NotEmptyError):
                if move.source not in targets:
                    self._gfs.remove(move.source, only_directory=True)

    def _checked_renames(self) -> list[Move]:
        distinct = list(dict.fromkeys(self._renames))
        for target, count in Counter(move.target for move in distinct).items():
            if count > 1:
                raise InvalidInputError(f"{count} entries would move to {target}: use unique targets", target)
        renames = [move for move in distinct if move.source != move.target]
        sources = {move.source for move in renames}
        for source, target in renames:
            if moved := sources.intersection([target, *map(str, PurePosixPath(target).parents)]):
                message = f"can't move {source} to {target}, because {moved.pop()} moves, too"
                raise InvalidInputError(f"{message}: choose another target", source)
        return renames
