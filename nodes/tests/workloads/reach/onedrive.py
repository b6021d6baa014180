"""Plays a personal OneDrive for rclone's own client of it. It shows the folder `live`.

As Microsoft Graph documents it: listings have pages, a download is redirected to another host, large files come in
fragments, a name that is taken is a conflict, and clients are throttled. Deleted items go to the recycle bin, `trash`.
"""

import itertools
import json
import re
import shutil
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from drive_proxy import Answer, DriveProxy

TOP = Path("live").resolve()
FILES = "https://files.onedrive.test"
PAGE_LEN = 4
FRAGMENT_UNIT = 320 << 10
THROTTLED_EVERY = 100
ITEM = re.compile(r"/v1\.0/drives/\w+/(?:root|items/(?P<id>\w+))(?::/(?P<below>[^:]*):?)?(?:/(?P<action>\w*))?")
uploads: dict[Path, bytes] = {}
requests = itertools.count(1)


def id_of(path: Path) -> str:
    return "id" + str(path.relative_to(TOP)).encode().hex()


def path_of(item_id: str) -> Path:
    return TOP / bytes.fromhex(item_id[2:]).decode()


def record(path: Path) -> dict[str, Any]:
    status = path.stat()
    modified = datetime.fromtimestamp(status.st_mtime, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    times = {"createdDateTime": modified, "lastModifiedDateTime": modified}
    common = {"id": id_of(path), "name": path.name, "parentReference": {"driveId": "d"}, "fileSystemInfo": times}
    if path.is_dir():
        return common | times | {"folder": {"childCount": len(list(path.iterdir()))}}
    return common | times | {"size": status.st_size, "file": {"mimeType": "application/octet-stream"}}


def error(status: int, code: str) -> Answer:
    return status, {"error": {"code": code, "message": code}}


class OneDrive(DriveProxy):
    missing = error(404, "itemNotFound")[1]["error"]

    def fragment(self, path: Path, body: bytes) -> Answer:
        first, last, total = map(int, re.findall(r"\d+", self.headers["Content-Range"]))
        if first != len(uploads[path]):
            return error(416, "invalidRange")
        if last + 1 < total and len(body) % FRAGMENT_UNIT:
            return error(400, "invalidRequest")
        uploads[path] += body
        if last + 1 < total:
            return 202, {"nextExpectedRanges": [f"{last + 1}-"]}
        path.write_bytes(uploads.pop(path))
        return 201, record(path)

    def children(self, path: Path, first: int) -> Answer:
        inside = sorted(path.iterdir())
        page: dict[str, Any] = {"value": [record(child) for child in inside[first : first + PAGE_LEN]]}
        if first + PAGE_LEN < len(inside):
            folder = f"https://{self.headers['Host']}/v1.0/drives/d/items/{id_of(path)}"
            page["@odata.nextLink"] = f"{folder}/children?$skiptoken={first + PAGE_LEN}"
        return 200, page

    def work(self, body: bytes) -> Answer:
        url = urlsplit(self.path)
        if f"https://{self.headers['Host']}" == FILES:
            path = path_of(url.path[1:])
            return self.fragment(path, body) if self.command == "PUT" else self.range_of(path.read_bytes())
        if next(requests) % THROTTLED_EVERY == 0:
            self.extra["Retry-After"] = "1"
            return error(429, "activityLimitReached")
        # rclone puts the drive's id in front of an item's.
        item = ITEM.fullmatch(url.path.replace("/items/d%23", "/items/"))
        if not item:
            return error(400, "invalidRequest")
        path = (path_of(item["id"]) if item["id"] else TOP) / unquote(item["below"] or "")
        match self.command, item["action"] or "":
            case "GET", "children":
                return self.children(path, int(dict(parse_qsl(url.query)).get("$skiptoken", 0)))
            case "GET", "delta":
                return 200, {"value": [], "@odata.deltaLink": f"https://{self.headers['Host']}{url.path}?token=1"}
            case "POST", "children":
                path /= json.loads(body)["name"]
                if path.exists():
                    return error(409, "nameAlreadyExists")
                path.mkdir()
                return 201, record(path)
            case "GET", "content":
                self.extra["Location"] = f"{FILES}/{record(path)['id']}"
                return 302, b""
            case "PUT", "content":
                path.write_bytes(body)
                return 201, record(path)
            case "POST", "createUploadSession":
                uploads[path] = b""
                return 200, {"uploadUrl": f"{FILES}/{id_of(path)}"}
            case "DELETE", "":
                shutil.move(path, tempfile.mkdtemp(dir="trash"))
                return 204, b""
            case (("GET" | "PATCH"), ""):
                return 200, record(path)
        return error(400, "invalidRequest")


OneDrive.serve()
