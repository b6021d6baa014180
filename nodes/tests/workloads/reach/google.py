"""Plays Google Drive for rclone's own client of it.

It shows the folder `live`, where a link is a shortcut. Deleted files may go to `trash`, and count against the room there.
The file `lag` has the seconds after which something new is listed, and `quota` the room in bytes. A name with `listed=N` is
listed with N bytes, and one with `listed=none` without a size. `requests` gets a line for each download.
"""

import hashlib
import json
import os
import re
import shutil
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from drive_proxy import DriveProxy

TOP = Path("live").resolve()
FOLDER = "application/vnd.google-apps.folder"
NO_ROOM = "The user's Drive storage quota has been exceeded."
FULL = {"code": 403, "message": NO_ROOM, "errors": [{"reason": "storageQuotaExceeded", "message": NO_ROOM}]}
MISSING = {"code": 404, "message": "File not found"}
made: dict[Path, float] = {}
uploads: dict[Path, bytes] = {}


def setting(name: str, default: float) -> float:
    return float(Path(name).read_text()) if os.path.exists(name) else default


def id_of(path: Path) -> str:
    return "id" + str(path.relative_to(TOP)).encode().hex()


def path_of(file_id: str) -> Path:
    return TOP / bytes.fromhex(file_id[2:]).decode()


def record(path: Path) -> dict[str, Any]:
    status = path.lstat()
    modified = datetime.fromtimestamp(status.st_mtime, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    common = {"id": id_of(path), "name": path.name, "modifiedTime": modified}
    if path.is_symlink():
        target = {"targetId": id_of(path.resolve()), "targetMimeType": record(path.resolve())["mimeType"]}
        return common | {"mimeType": "application/vnd.google-apps.shortcut", "shortcutDetails": target}
    if path.is_dir():
        return common | {"mimeType": FOLDER}
    listed = re.search(r"listed=(\d+|none)", path.name)
    size = listed[1] if listed else str(status.st_size)
    common["md5Checksum"] = hashlib.md5(path.read_bytes()).hexdigest()
    return common | {"mimeType": "application/octet-stream"} | ({} if size == "none" else {"size": size})


def search(query: str) -> list[dict[str, Any]]:
    names = re.findall(r"name='([^']*)'", query)
    shown_before = time.time() - setting("lag", 0)
    paths = [path for parent in re.findall(r"'(\w+)' in parents", query) for path in path_of(parent).glob("*")]
    return [record(path) for path in paths if made.get(path, 0) <= shown_before and (not names or path.name in names)]


def store(path: Path, content: bytes) -> tuple[int, Any]:
    used = sum(file.stat().st_size for top in (TOP, Path("trash")) for file in top.rglob("*") if file.is_file())
    if used + len(content) > setting("quota", float("inf")):
        return 403, {"error": FULL}
    made.setdefault(path, time.time())
    path.write_bytes(content)
    return 200, record(path)


class Drive(DriveProxy):
    missing = MISSING

    def upload(self, known: Path | None, kind: str, body: bytes) -> tuple[int, Any]:
        if known and kind == "chunk":
            uploads[known] += body
            return (308, b"") if self.headers["Content-Range"].endswith("*") else store(known, uploads.pop(known))
        content = b""
        if kind == "multipart":
            parts = body.split(b"--" + self.headers["Content-Type"].split("boundary=")[1].encode())[1:3]
            body, content = (part.split(b"\r\n\r\n", 1)[1][:-2] for part in parts)
        about = json.loads(body)
        path = known or path_of(about["parents"][0]) / about["name"]
        if kind == "multipart":
            return store(path, content)
        uploads[path] = b""
        self.extra["Location"] = f"https://{self.headers['Host']}/upload/files/{id_of(path)}?uploadType=chunk"
        return 200, b""

    def download(self, path: Path) -> tuple[int, Any]:
        with open("requests", "a") as log:
            print(path.name, file=log)
        return self.range_of(path.read_bytes())

    def work(self, body: bytes) -> tuple[int, Any]:
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        last = url.path.rsplit("/", 1)[1]
        if last in ("about", "startPageToken"):
            return 200, {}
        path = None if last == "files" else path_of(last)
        if "uploadType" in query:
            return self.upload(path, query["uploadType"], body)
        if path is None and self.command == "GET":
            return 200, {"files": search(query["q"])}
        if path is None:
            about = json.loads(body)
            path = path_of(about["parents"][0]) / about["name"]
            made.setdefault(path, time.time())
            path.mkdir(exist_ok=True)
        elif self.command == "DELETE" or b'"trashed":true' in body:
            deleted = record(path)
            place = tempfile.mkdtemp(dir="trash")
            shutil.move(path, place)
            made.pop(path, None)
            if self.command == "DELETE":
                shutil.rmtree(place)
            return 200, deleted
        return self.download(path) if query.get("alt") == "media" else (200, record(path))


Drive.serve()
