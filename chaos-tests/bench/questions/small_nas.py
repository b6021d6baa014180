"""A device with little memory and one core."""

import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from many_files import create_files
from measuring import inside, memory_group, run, until

from .bench import Bench, Device, Row, compare_and_remove, films, succeeds
from .postgres import Server

MEMORY_MIB = 512


def small_nas(bench: Bench) -> Iterator[Row]:
    """A small NAS

    One of three devices has a million files, a continuous folder and PostgreSQL with 130 MiB. Its daemon, commands and page cache share
    one core and a control group of 512 MiB; the database's server is outside. The state directory and the target are on a real disk.
    It backs up twice, prunes, and restores all three sources, which are compared. The figures are peaks of resident memory.
    """
    source = bench.ram / "files"
    create_files(source, bench.scaled(1_000_000), 1000, distinct=True)
    films_mib = bench.scaled(1024, least=128)
    films(source / "films", films_mib)
    notes = films(bench.ram / "notes", 8)
    with ExitStack() as stack:
        server = Server(bench.ram / "shop")
        server.create(stack, bench.scaled(500_000))
        nas = Device(bench.program, bench.disk / "nas", "taskset", "-c", "0", *inside(memory_group(stack, MEMORY_MIB)))
        nas.run("init", "--target", bench.disk / "target")
        daemon = nas.up(stack)
        for name in "desktop", "laptop":
            other = Device(bench.program, bench.disk / name)
            other.join(nas)
            other.up(stack)

        def peak(*args: str | Path) -> Row:
            bench.time("command", "time", "-o", bench.ram / "peak", "-f", "%M", *nas.words, *args)
            return Row(f"the command `{args[0]}`", int((bench.ram / "peak").read_text()) / 1024, "MiB")

        # A backup with the continuous folder would stay for its moments.
        yield peak("backup", source)
        nas.run("source", "add", notes, "--continuous")
        nas.run("source", "add", "postgres://shop", "--from", server.address)
        shutil.rmtree(source / "films")
        nas.run("backup", "--allow-empty")
        nas.run("forget", "--keep-last", "1", "--now", "--apply", "--owner")
        yield peak("prune", "--apply", "--owner")
        until("the freed room", lambda: int(run("du", "-sm", bench.disk / "target").split()[0]) < films_mib, 2)
        (notes / "late").write_text("in no backup")
        until("the moment", lambda: succeeds(*nas.words, "cat", "latest", notes / "late"))
        yield peak("restore", f"latest:{source}", "--to", bench.disk / "out")
        compare_and_remove(source, bench.disk / "out")
        nas.run("restore", f"latest:{notes}", "--to", bench.disk / "out")
        compare_and_remove(notes, bench.disk / "out")
        nas.run("restore", "latest:postgres://shop/shop", "--into", "postgres://shop/back")
        assert server.digest("back") == server.digest()
        kib = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{daemon}/status").read_text())[0]
        yield Row("the daemon", int(kib) / 1024, "MiB", goal=MEMORY_MIB)
