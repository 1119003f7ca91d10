"""Encodes a stripe with ISA-L, again and again, and prints the GB of data a second.

The arguments are k, m, the seconds to run, the file with the data shards, and the file for the parity shards.
"""

import ctypes
import sys
import time
from pathlib import Path

ALIGNMENT = 64


def main() -> None:
    isal = ctypes.CDLL("libisal.so.2")
    k, m, seconds = int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])
    data = Path(sys.argv[4]).read_bytes()
    length = len(data) // k
    matrix = ctypes.create_string_buffer((k + m) * k)
    tables = ctypes.create_string_buffer(32 * k * m)
    isal.gf_gen_cauchy1_matrix(matrix, k + m, k)
    isal.ec_init_tables(k, m, ctypes.byref(matrix, k * k), tables)

    stripe = ctypes.create_string_buffer((k + m) * length + ALIGNMENT)
    start = ctypes.addressof(stripe) + -ctypes.addressof(stripe) % ALIGNMENT
    ctypes.memmove(start, data, len(data))
    shards = [start + index * length for index in range(k + m)]
    sources, targets = (ctypes.c_void_p * k)(*shards[:k]), (ctypes.c_void_p * m)(*shards[k:])
    isal.ec_encode_data(length, k, m, tables, sources, targets)
    count, began = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - began) < seconds:
        isal.ec_encode_data(length, k, m, tables, sources, targets)
        count += 1
    Path(sys.argv[5]).write_bytes(ctypes.string_at(shards[k], m * length))
    print(count * len(data) / elapsed / 1e9)


main()
