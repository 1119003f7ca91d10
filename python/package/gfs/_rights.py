"""Foresees the masters' verdict (docs/use/permissions.md), so that `open` refuses, and not a later call."""

from dataclasses import dataclass

from ._values import Attributes

READ = 0o4
WRITE = 0o2
_STICKY = 0o1000
# A host may act as any user or group from this id on.
_HOST_ID_MIN = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class User:
    """The user of a token."""

    kind: str
    uid: int
    gid: int
    groups: list[int]
    root: bool

    def is_limited(self) -> bool:
        return self.kind == "user" or (self.kind == "host" and not self.root)

    def owns(self, entry: Attributes) -> bool:
        owner = entry.owner or 0
        return owner >= _HOST_ID_MIN if self.kind == "host" else owner == self.uid

    def may_use(self, file: Attributes, wanted: int) -> bool:
        """Whether the user may read or write a file. The owner always may."""
        group = file.group or 0
        as_member, as_other = ((file.permissions >> shift) & wanted == wanted for shift in (3, 0))
        if self.kind == "host":
            is_member = group >= _HOST_ID_MIN or group in self.groups
            return self.owns(file) or as_other or (as_member and is_member)
        return self.owns(file) or (as_member if group in (self.gid, *self.groups) else as_other)

    def may_replace(self, file: Attributes, directory: Attributes) -> bool:
        return not directory.permissions & _STICKY or self.owns(file) or self.owns(directory)


def allows_all(entry: Attributes, wanted: int) -> bool:
    """Whether the mode gives these rights to everybody."""
    return entry.permissions & wanted * 0o111 == wanted * 0o111
