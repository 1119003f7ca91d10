"""Runs each line of its input on a SQLite database, and prints the first value, `ok`, or the error."""

import sqlite3
import sys

# Each statement is a transaction, unless one is begun.
database = sqlite3.connect(sys.argv[1], timeout=100, isolation_level=None)
for line in sys.stdin:
    try:
        rows = database.execute(line).fetchall()
        print(rows[0][0] if rows else "ok", flush=True)
    except sqlite3.Error as error:
        print("error:", error, flush=True)
