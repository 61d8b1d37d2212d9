#!/usr/bin/env python3
"""Measures `rookery import` of an ejabberd database into PostgreSQL: two passes, and a COPY of the same rows.

Needs Debian's PostgreSQL and ejabberd, and about 2 GB of disk plus 1.5 GB for each million messages.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from accounts import HOST
from ejabberd_data import DATABASE, Installation
from servers import BINARY
from stores import Postgres

CONFIG = """
host = [{{ name = "{host}" }}]
archive = {{ max_age_days = 0, max_messages = 0 }}
store = {{ kind = "postgres", postgres = {{ url = "{url}", durability = "restart" }} }}
"""

Figures = dict[str, float]


def prepare(old: Installation, changed: bool, dump: Path, arguments: argparse.Namespace) -> str:
    """Returns the source of a pass."""
    if arguments.source == "live":
        old.fill(changed)
        return old.postgres.url(DATABASE)
    state = f"changed-{old.deleted_messages}" if changed else "original"
    kept = arguments.keep and arguments.keep / f"{old.messages}-{old.accounts}-{state}.sql"
    if kept and kept.exists():
        dump.hardlink_to(kept)
    else:
        old.dump(changed, dump)
        if kept:
            kept.hardlink_to(dump)
    return str(dump)


def settle(postgres: Postgres) -> None:
    """Keeps the writes of one step out of the next one's time."""
    postgres.sql("rookery", "VACUUM ANALYZE; CHECKPOINT")
    os.sync()


def import_pass(name: str, binary: Path, source: str, folder: Path) -> Figures:
    log, start = folder / "output", time.perf_counter()
    with log.open("w") as output:
        process = subprocess.Popen([binary.absolute(), "import", source], cwd=folder, stdout=output, stderr=output)
    _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise SystemExit(f"the {name} failed:\n{log.read_text()}")
    return {
        f"{name}, s": time.perf_counter() - start,
        f"{name}, CPU s": usage.ru_utime + usage.ru_stime,
        f"{name}, peak MiB": usage.ru_maxrss / 1024,
    }


def check_count(old: Installation, changed: bool) -> None:
    expected = old.postgres.sql("postgres", f"SELECT count(*) FROM ({old.archive(changed)}) AS _")[0][0]
    found = old.postgres.sql("rookery", "SELECT sum(archived_rows) FROM rookery.logs")[0][0]
    if found != expected:
        raise SystemExit(f"the archives have {found} messages instead of {expected}")


def copy_rate(postgres: Postgres, file: Path) -> float:
    """Rows per second of one binary COPY into the emptied archive, with its indexes, in the importer's order."""
    rows = int(postgres.sql("rookery", "SELECT count(*) FROM rookery.archive")[0][0])
    postgres.sql("rookery", f"\\copy (TABLE rookery.archive) TO '{file}' (FORMAT binary)\nTRUNCATE rookery.archive")
    settle(postgres)
    start = time.perf_counter()
    postgres.sql("rookery", f"\\copy rookery.archive FROM '{file}' (FORMAT binary)")
    return rows / (time.perf_counter() - start)


def measure(postgres: Postgres, folder: Path, arguments: argparse.Namespace) -> Figures:
    (folder / "rookery.toml").write_text(CONFIG.format(host=HOST, url=postgres.create("rookery")))
    old = Installation(postgres, arguments.messages, arguments.accounts, arguments.deleted_messages)
    old.create_schema()
    figures: Figures = {}
    for name, changed in [("first pass", False), ("second pass", True)]:
        source = prepare(old, changed, folder / "dump.sql", arguments)
        settle(postgres)
        result = import_pass(name, arguments.binary, source, folder)
        show(result)
        figures |= result
        (folder / "dump.sql").unlink(missing_ok=True)
        check_count(old, changed)
    postgres.sql("postgres", f"DROP DATABASE {DATABASE} WITH (FORCE)")
    rate, copy = old.messages / figures["first pass, s"], copy_rate(postgres, folder / "rows")
    ratios = {
        "first pass, messages/s": rate,
        "COPY, rows/s": copy,
        "first pass, % of COPY's rate": 100 * rate / copy,
        "second pass, % of the first's time": 100 * figures["second pass, s"] / figures["first pass, s"],
    }
    show(ratios)
    return figures | ratios


def show(figures: Figures) -> None:
    print(*(f"  {name}: {value:.1f}" for name, value in figures.items()), sep="\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--binary", type=Path, default=BINARY, help="default: the release build")
    add("--messages", type=int, default=1_000_000)
    add("--accounts", type=int, default=100_000)
    add("--runs", type=int, default=3)
    add("--source", choices=["dump", "live"], default="dump", help="a pg_dump file, or a database beside the target")
    add("--deleted-messages", type=int, default=0, help="single messages that are deleted before the second pass")
    add("--keep", type=Path, metavar="DIRECTORY", help="keep and reuse both dumps there: 1 GB per million messages")
    arguments = parser.parse_args()
    if arguments.keep:
        arguments.keep = arguments.keep.absolute()
        arguments.keep.mkdir(parents=True, exist_ok=True)
    runs = []
    for number in range(1, arguments.runs + 1):
        print(f"run {number}: {arguments.messages} messages, {arguments.accounts} accounts, {arguments.source}")
        with (
            tempfile.TemporaryDirectory(prefix="import-", dir=arguments.keep) as folder,
            Postgres(max_wal_size="2GB") as postgres,
        ):
            runs.append(measure(postgres, Path(folder), arguments))
    if len(runs) > 1:
        print("medians:")
        show({name: statistics.median(run[name] for run in runs) for name in runs[0]})


if __name__ == "__main__":
    main()
