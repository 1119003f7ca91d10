"""Checks the arguments of `gfs.fsspec`. An option is carried out or refused."""

import os
from typing import Any

from ._errors import (
    InvalidInputError,
)
from ._values import Changes

CONNECT_OPTIONS = frozenset(
    ["patience", "durability", "window", "host", "max_staleness", "token_file", "token", "acting_for"]
)
CHANGES = Changes.__optional_keys__
STORE_OPTIONS = CHANGES | {"if_unchanged", "fresh"}
# Libraries pass these to any file system. They tune buffers, caches and threads, and change no result.
_HINTS = frozenset(
    [
        *("asynchronous", "loop", "batch_size", "max_concurrency", "chunksize", "callback", "refresh"),
        *("use_listings_cache", "listings_expiry_time", "max_paths", "size"),
        *("block_size", "blocksize", "cache_type", "cache_options", "fill_cache"),
        *("default_block_size", "default_cache_type", "default_fill_cache"),
    ]
)


def taken(options: dict[str, Any], known: frozenset[str]) -> dict[str, Any]:
    """The known options. Any other is refused, unless it is a hint or `None`."""
    for name, value in options.items():
        if name not in known and name not in _HINTS and value is not None:
            hint = f": it takes {', '.join(sorted(known))}" if known else ""
            raise TypeError(f"gfs has no option {name!r} for this call{hint}")
    return {name: value for name, value in options.items() if name in known}


def is_create(mode: str) -> bool:
    if mode not in ("create", "overwrite"):
        raise InvalidInputError(f"mode must be 'create' or 'overwrite', not {mode!r}")
    return mode == "create"


def check_depth(maxdepth: int | None) -> None:
    if maxdepth is not None and maxdepth < 1:
        raise ValueError("maxdepth must be at least 1")


def check_pairs(sources: Any, targets: Any) -> bool:
    """Whether both are lists. fsspec would drop the end of the longer one."""
    are_lists = isinstance(sources, list) and isinstance(targets, list)
    if are_lists and len(sources) != len(targets):
        raise InvalidInputError(f"{len(sources)} sources have {len(targets)} targets: give one for each")
    return are_lists


def as_list(paths: Any) -> list[Any]:
    return [paths] if isinstance(paths, str | os.PathLike) else list(paths)
