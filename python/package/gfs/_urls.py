"""The URLs `gfs://MASTERS/PATH`."""

import ipaddress
import re
from collections.abc import Callable

URL = re.compile(r"gfs://(?P<masters>[^/]*)(?P<path>.*)", re.DOTALL)
_IPV6 = re.compile(r"\[([0-9a-fA-F:]+)\]")


def masters_from_url(masters: str) -> str:
    """The addresses in their usual spelling."""
    return _respell_ipv6(masters, lambda address: address.compressed)


def masters_for_url(masters: str) -> str:
    """The addresses without `::`, at which fsspec cuts a URL."""
    return _respell_ipv6(masters, lambda address: address.exploded)


def have_common_master(one: str, other: str) -> bool:
    first, second = (masters_from_url(text).lower().replace(" ", "").split(",") for text in (one, other))
    return any(address in second for address in first if address)


def _respell_ipv6(masters: str, spell: Callable[[ipaddress.IPv6Address], str]) -> str:
    def respell(match: re.Match[str]) -> str:
        try:
            return f"[{spell(ipaddress.IPv6Address(match[1]))}]"
        except ValueError:
            return match[0]  # Connecting refuses it.

    return _IPV6.sub(respell, masters)
