"""The same steps in the commands of Zoneward and of restic."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

from measuring import Process

from .machine import Machine

KEPT_BACKUPS = "2"
# Percent. The photos and notes have more dead data than this, and the films have less.
MAX_WASTE = "1"


class Zoneward:
    def __init__(self, program: Path, machine: Machine) -> None:
        self.program = program
        self.machine = machine
        self.target = machine.target.path / "backups"
        self.daemon: Process | None = None

    def words(self) -> list[str | Path]:
        return [self.program, "--home", self.machine.system.path / "home"]

    def run(self, *args: str | Path) -> Any:
        return json.loads(self.machine.run(*self.words(), "--json", *args).splitlines()[-1])

    def version(self) -> str:
        return self.machine.run(self.program, "--version").strip()

    def init(self, scale: float) -> None:
        # All that the prune moves would fit into one sector of the default size, and so each kill would lose all.
        sector_min = "256MiB" if scale > 0.5 else "8MiB"
        self.run("init", "--target", self.target, "--passphrase-on-targets", "--retention", "none", "--sector-min", sector_min)

    def up(self) -> None:
        if self.daemon not in self.machine.children:
            daemon = self.machine.start("daemon.out", *self.words(), "up", "--listen", "127.0.0.1:0", "--api", "off", "--no-discovery")
            self.machine.wait(lambda: daemon.poll() is not None or (self.machine.work / "daemon.out").stat().st_size > 0)
            self.daemon = daemon
        if self.daemon and self.daemon.poll() is not None:
            self.machine.fail(f"the daemon ended with {self.daemon.returncode}")

    def down(self) -> None:
        if self.daemon and self.daemon.poll() is None:
            self.daemon.terminate()
            self.daemon.wait(120)
        self.daemon = None

    def backup(self, *sources: Path) -> None:
        self.run("backup", *sources)

    def sectors(self) -> list[Any]:
        return [sector for sector in self.run("sector", "ls")["sectors"] if not sector["system"]]

    def unique_bytes(self) -> int:
        return sum(sector["tar_bytes"] for sector in self.sectors())

    def chunks(self, file: Path) -> list[int]:
        """The lengths of a stored file's chunks. Only for a small zone, since it reads all sectors."""
        for sector in self.sectors():
            packed = subprocess.check_output([*self.words(), "sector", "cat", sector["id"]])
            tar = subprocess.check_output(["zstd", "-dc"], input=packed)
            if line := re.search(rb'\{"p":"%s",.*' % file.name.encode(), tar):
                return [extent[2] for extent in json.loads(line[0])["e"]]
        raise LookupError(f"no catalog lists {file}")

    def forget(self) -> None:
        self.run("forget", "--keep-last", KEPT_BACKUPS, "--now", "--apply", "--owner")

    def bytes_to_move(self) -> int:
        return int(self.run("prune", "--max-waste", MAX_WASTE)["moved_bytes"])

    def prune(self) -> None:
        if not self.run("status")["running_all"]:
            self.run("prune", "--max-waste", MAX_WASTE, "--apply", "--owner")
        # A daemon goes on with a killed prune by itself.
        while self.run("status")["running_all"]:
            self.machine.sleep(3)
            self.up()
        self.await_deletions()

    def await_deletions(self) -> None:
        for _ in range(150):
            copies = [copy for sector in self.run("sector", "ls")["sectors"] for copy in sector["copies"]]
            stored = {copy["id"] for copy in copies if copy["state"] == "stored"}
            if stored == {file.stem for file in self.target.rglob("*.zws")}:
                return
            self.machine.sleep(2)
        self.machine.fail("the emptied sectors are not deleted")

    def check(self) -> None:
        self.run("check")

    def recover(self) -> None:
        self.run("recover", "--target", self.target, "--state-only", "--api", "off")

    def restore(self, _source: Path, file: Path, to: Path) -> None:
        self.run("restore", "latest", file, "--to", to)


class Restic:
    def __init__(self, program: Path, machine: Machine) -> None:
        self.machine = machine
        self.words: list[str | Path] = [program, "--repo", machine.target.path / "backups"]

    def run(self, *args: str | Path) -> str:
        return self.machine.run(*self.words, *args)

    def version(self) -> str:
        return self.run("version").strip()

    def init(self, _scale: float) -> None:
        self.run("init")

    def up(self) -> None:
        """It has no daemon."""

    def down(self) -> None:
        """It has no daemon."""

    def backup(self, *sources: Path) -> None:
        # One snapshot for each source, so that each finds its parent.
        for source in sources:
            self.run("backup", "--quiet", source)

    def unique_bytes(self) -> int:
        return sum(self.blob_lengths().values())

    def blob_lengths(self) -> dict[str, int]:
        lengths: dict[str, int] = {}
        for index in self.run("list", "index").split():
            for pack in json.loads(self.run("cat", "index", index))["packs"]:
                lengths |= {blob["id"]: blob["uncompressed_length"] for blob in pack["blobs"]}
        return lengths

    def chunks(self, file: Path) -> list[int]:
        node = {"subtree": json.loads(self.run("snapshots", "--json"))[-1]["tree"]}
        for name in file.parts[1:]:
            node = next(child for child in json.loads(self.run("cat", "blob", node["subtree"]))["nodes"] if child["name"] == name)
        lengths = self.blob_lengths()
        return [lengths[blob] for blob in node["content"]]

    def forget(self) -> None:
        self.run("forget", "--keep-last", KEPT_BACKUPS)

    def bytes_to_move(self) -> int:
        plan = self.run("prune", "--max-unused", f"{MAX_WASTE}%", "--dry-run")

        def size(label: str) -> int:
            number, unit = re.findall(rf"{label}:? +\d+ blobs / ([\d.]+) (\w)", plan)[0]
            return int(float(number) * (1 << 10 * "BKMGT".index(unit)))

        return size("to repack") - size("this removes")

    def prune(self) -> None:
        self.run("unlock")
        self.run("prune", "--max-unused", f"{MAX_WASTE}%")

    def check(self) -> None:
        self.run("check")

    def recover(self) -> None:
        self.run("snapshots")

    def restore(self, source: Path, file: Path, to: Path) -> None:
        self.run("restore", "latest", "--path", source, "--include", file, "--target", to)
