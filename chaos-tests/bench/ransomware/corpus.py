"""Real files for the benchmark: those of installed packages, and of some that are downloaded for their media."""

import hashlib
import os
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path

# Photos, sounds, videos, documents and fonts, which a server has few of.
MEDIA_PACKAGES = [
    "debian-handbook",
    "fonts-dejavu-core",
    "forensics-samples-files",
    "gnome-backgrounds",
    "libjs-mathjax",
    "libreoffice-common",
    "neverball-data",
    "proj-data",
    "python-matplotlib-data",
    "r-base-core",
    "sound-theme-freedesktop",
    "supertux-data",
    "texlive-latex-base-doc",
    "tuxpaint-stamps-default",
]
FILE_LEN_MAX = 4 << 20
FORMAT_LEN_MAX = 12 << 20
FORMAT_FILES = range(8, 400)


def call(*command: str | Path, cwd: Path | None = None, data: bytes = b"") -> bytes:
    done = subprocess.run(
        command, cwd=cwd, input=data, capture_output=True, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stderr.decode()}"
    return done.stdout


def rank(name: str) -> bytes:
    return hashlib.sha256(os.fsencode(name)).digest()


def half_of(name: str) -> str:
    return ("tune", "report")[rank(name)[0] % 2]


def unpacked(cache: Path, package: str) -> Path:
    """`package` is a Debian package, with `=VERSION` if that matters."""
    folder = cache / "debian" / package
    if not folder.exists():
        download = cache / "download"
        shutil.rmtree(download, ignore_errors=True)
        download.mkdir(parents=True)
        call("apt-get", "download", package, cwd=download)
        call("dpkg-deb", "-x", next(download.glob("*.deb")), download / "files")
        folder.parent.mkdir(exist_ok=True)
        (download / "files").rename(folder)
    return folder


def format_of(path: Path) -> str:
    """The extension, if it is one. Version numbers and names without a dot count as one format."""
    ending = path.suffix[1:].lower()
    return (
        ending
        if ending.isalnum() and ending[0].isalpha() and len(ending) <= 7
        else "none"
    )


def build(cache: Path, half: str) -> Path:
    """A folder for each format. The files of one directory are all in the same half, and no content is there twice."""
    corpus = cache / half
    if corpus.exists():
        return corpus
    found: dict[str, list[Path]] = defaultdict(list)
    for top in [
        Path("/usr"),
        *(unpacked(cache, package) for package in MEDIA_PACKAGES),
    ]:
        for folder, _, names in os.walk(top):
            if half_of(folder.removeprefix(str(cache))) == half:
                for path in (Path(folder, name) for name in names):
                    if (
                        not path.is_symlink()
                        and path.is_file()
                        and 0 < path.stat().st_size <= FILE_LEN_MAX
                    ):
                        found[format_of(path)].append(path)
    partial = cache / "partial"
    shutil.rmtree(partial, ignore_errors=True)
    for name, paths in found.items():
        taken: dict[bytes, Path] = {}
        for path in sorted(paths, key=lambda path: rank(path.name)):
            if (
                len(taken) + 1 == FORMAT_FILES.stop
                or sum(map(len, taken)) > FORMAT_LEN_MAX
            ):
                break
            taken.setdefault(path.read_bytes(), path)
        if len(taken) in FORMAT_FILES:
            (partial / name).mkdir(parents=True)
            for number, (content, path) in enumerate(taken.items()):
                (partial / name / f"{number}-{path.name}").write_bytes(content)
    return partial.rename(corpus)
