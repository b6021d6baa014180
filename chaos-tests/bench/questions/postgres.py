"""PostgreSQL, beside its specialists."""

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from measuring import run, until

from .bench import Bench, Device, Row, Words

OWNER: Words = ["env", "-C", "/", "setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
ROWS = """create table orders as select n as id, n % 97 as buyer, md5(n::text)::char(84) as note from generate_series(1, {}) n;
alter table orders add primary key (id); create index on orders (note)"""


class Server:
    """A server whose socket and data lie in one folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.data = folder / "data"
        self.address = f"postgres@{folder}/.s.PGSQL.5432"
        self.tools = Path(run("pg_config", "--bindir"))

    def sql(self, text: str, database: str = "postgres") -> str:
        return run(self.tools / "psql", "-XAt", "-Upostgres", "-h", self.folder, "-d", database, "-c", text)

    def digest(self, database: str = "shop") -> str:
        return self.sql("select count(*), sum(buyer), sum(hashtext(note)) from orders", database)

    def start(self, stack: ExitStack, options: str = "") -> None:
        control = [*OWNER, self.tools / "pg_ctl", "-D", self.data]
        run(*control, "-l", self.folder / "log", "-o", f"-k {self.folder} -h '' {options}", "start")
        stack.callback(run, *control, "-m", "immediate", "stop")
        until("the end of the recovery", lambda: self.sql("select pg_is_in_recovery()") == "f", 0.05)

    def create(self, stack: ExitStack, rows: int) -> None:
        run("install", "-do", "postgres", self.folder)
        run(*OWNER, self.tools / "initdb", "--locale=C", "-EUTF8", self.data)
        self.start(stack, "-c archive_mode=on -c max_slot_wal_keep_size=4GB -c max_wal_size=2GB")
        self.archive("true")
        self.sql("create database shop")
        for text in ROWS.format(rows), "vacuum analyze", "checkpoint", "select pg_switch_wal()":
            self.sql(text, "shop")
        until("the archive", lambda: not list(self.data.glob("pg_wal/archive_status/*.ready")))

    def archive(self, command: str) -> None:
        self.sql(f"alter system set archive_command = '{command}'")
        self.sql("select pg_reload_conf()")


def postgres(bench: Bench) -> Iterator[Row]:
    """PostgreSQL

    One table and its two indexes have 1 GiB. pgBackRest has two processes, zstd and a cipher. No drill follows. Each step runs once, and each copy's
    rows are compared.
    """
    live = Server(bench.ram / "live")
    nas = Device(bench.program, bench.ram / "nas", "env", f"TMPDIR={bench.ram}")
    settings = f"""[global] repo1-path={live.folder}/store lock-path={live.folder} log-level-file=off process-max=2 start-fast=y
        compress-type=zst repo1-bundle=y repo1-cipher-type=aes-256-cbc repo1-cipher-pass=bench
        [shop] pg1-path={live.data} pg1-socket-path={live.folder}"""
    (bench.ram / "peer.conf").write_text("\n".join(settings.split()))
    peer = ["pgbackrest", f"--config={bench.ram}/peer.conf", "--stanza=shop"]

    def their_copy(stack: ExitStack, folder: Path) -> Server:
        run("install", "-do", "postgres", folder)
        run(*OWNER, *peer, "restore", f"--pg1-path={folder}/data")
        copy = Server(folder)
        copy.start(stack)
        return copy

    def our_copy(stack: ExitStack, folder: Path) -> Server:
        _, ready = nas.start(stack, "--json", "start", "latest:postgres://log", folder)
        return Server(Path(json.loads(ready)["socket"]).parent)

    with ExitStack() as stack:
        live.create(stack, 4_000_000)
        run(*OWNER, *peer, "stanza-create")
        live.archive(" ".join([*peer, "archive-push %p"]))
        nas.run("init", "--target", bench.ram / "target")
        nas.run("source", "add", "postgres://log", "--from", live.address, "--auto-drill=no", "--continuous")
        bench.time("`pgbackrest backup`", *OWNER, *peer, "backup", "--type=full")
        bench.time("a base", *nas.words, "backup")
        live.sql("update orders set buyer = 0 where id % 2000 = 0", "shop")
        digest = live.digest()
        nas.run("backup")
        run(*OWNER, *peer, "check")
        for name, start in ("pgBackRest", their_copy), ("until a copy answers", our_copy):
            with ExitStack() as inner:
                begun = time.monotonic()
                copy = start(inner, bench.ram / "copy")
                bench.times[name].append(time.monotonic() - begun)
                assert copy.digest() == digest, name
            shutil.rmtree(bench.ram / "copy")
        live.archive("true")
        nas.run("source", "remove", "postgres://log")
        nas.run("source", "add", "postgres://dump", "--from", live.address, "--auto-drill=no")
        dump = live.folder / "dump"
        bench.time("`pg_dump -j2`", *OWNER, "pg_dump", "-h", live.folder, "-Fd", "-j2", "-Z1", "-f", dump, "shop")
        bench.time("a dump", *nas.words, "backup")
        live.sql("create database theirs")
        bench.time("`pg_restore -j2`", *OWNER, "pg_restore", "-h", live.folder, "-j2", "-d", "theirs", dump)
        live.sql("drop database theirs")
        bench.time("loading a dump", *nas.words, "restore", "latest:postgres://dump/shop", "--into", "postgres://dump/ours")
        assert live.digest("ours") == digest
    yield bench.row("a base", "`pgbackrest backup`", 1)
    yield bench.row("until a copy answers", "pgBackRest", 1)
    yield bench.row("a dump", "`pg_dump -j2`")
    yield bench.row("loading a dump", "`pg_restore -j2`", 1)
