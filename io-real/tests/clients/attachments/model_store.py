"""A model of S3 on loopback, with versions, Object Lock, rights and outages. It does not check signatures."""

import base64
import contextlib
import dataclasses
import hashlib
import threading
import uuid
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from stores import Bucket

# Short pages, so that every listing has several.
PAGE = 3


@dataclasses.dataclass
class Version:
    """Without data, it is a delete marker."""

    data: bytes | None
    id: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex)
    time: str = dataclasses.field(default_factory=lambda: datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ"))


def xml(**fields):
    return "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())


def error(status, code):
    return status, {}, xml(Error=xml(Code=code)).encode()


def document(root, items, **markers):
    """The first page of `items`, with the markers if there are more."""
    end = xml(IsTruncated="true", **markers) if len(items) > PAGE else xml(IsTruncated="false")
    text = f'<{root} xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{"".join(items[:PAGE])}{end}</{root}>'
    return 200, {}, text.encode()


class ModelBucket(Bucket):
    def objects(self):
        names = [name for name in self.store.visible() if name.startswith(f"{self.name}/")]
        return {name.removeprefix(f"{self.name}/") for name in names if "/tigerchat/" not in name}


class ModelStore(contextlib.AbstractContextManager):
    def __init__(self):
        self.versions, self.uploads, self.locked = {}, set(), set()
        self.is_versioned = self.locks_new = self.is_public = False
        # Any of GET, PUT, DELETE and LIST.
        self.denied = set()
        self.failing_puts = 0
        self.lock = threading.RLock()
        store = self

        class Handler(BaseHTTPRequestHandler):
            def serve(self):
                url, body = urlsplit(self.path), self.rfile.read(int(self.headers["Content-Length"] or 0))
                query = dict(parse_qsl(url.query, keep_blank_values=True))
                with store.lock:
                    status, headers, data = store.answer(self.command, url.path[1:], query, self.headers, body)
                with contextlib.suppress(ConnectionError):
                    self.send_response(status)
                    for name, value in {**headers, "Content-Length": len(data), "Connection": "close"}.items():
                        self.send_header(name, str(value))
                    self.end_headers()
                    self.wfile.write(data)

            do_GET = do_PUT = do_DELETE = do_POST = serve

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.socket.listen(64)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def bucket(self, name="chat/test"):
        return ModelBucket(self, name)

    def visible(self):
        with self.lock:
            return {name: it[-1] for name, it in sorted(self.versions.items()) if it and it[-1].data is not None}

    def with_bytes(self):
        """The names of which some version has data."""
        with self.lock:
            return {name for name, versions in self.versions.items() if any(it.data for it in versions)}

    def copy(self, source, target):
        with self.lock:
            for name, version in self.visible().items():
                if name.startswith(source):
                    self.versions[target + name.removeprefix(source)] = [Version(version.data)]

    def answer(self, method, name, query, headers, body):
        action = "LIST" if name.endswith("/") else method
        if action in self.denied or not ("X-Amz-Signature" in query or self.is_public):
            return error(403, "AccessDenied")
        if action == "LIST":
            return self.list(name, query)
        if action == "PUT":
            return self.put(name, headers, body)
        if action == "DELETE":
            return self.delete(name, query)
        if version := self.visible().get(name):
            return 200, {}, version.data
        return error(403, "AccessDenied") if "LIST" in self.denied else error(404, "NoSuchKey")

    def put(self, name, headers, body):
        if self.failing_puts:
            self.failing_puts -= 1
            return error(503, "SlowDown")
        if self.locks_new:
            has_md5 = headers["Content-MD5"] == base64.b64encode(hashlib.md5(body).digest()).decode()
            if not (has_md5 or headers["x-amz-sdk-checksum-algorithm"]):
                return error(400, "InvalidRequest")
            self.locked.add(name)
        self.versions[name] = [*self.versions.get(name, []), Version(body)] if self.is_versioned else [Version(body)]
        return 200, {}, b""

    def delete(self, name, query):
        if "uploadId" in query:
            self.uploads.remove(name)
        elif "versionId" in query:
            if name in self.locked:
                return error(403, "AccessDenied")
            self.versions[name] = [it for it in self.versions[name] if it.id != query["versionId"]]
        elif self.is_versioned:
            self.versions.setdefault(name, []).append(Version(None))
            return 204, {"x-amz-delete-marker": "true"}, b""
        else:
            self.versions.pop(name, None)
        return 204, {}, b""

    def list(self, bucket, query):
        after = query.get("key-marker") or query.get("continuation-token", "")
        names = self.uploads if "uploads" in query else self.versions if "versions" in query else self.visible()
        keys = [name.removeprefix(bucket) for name in sorted(names) if name.startswith(bucket + query["prefix"])]
        keys = [key for key in keys if key > after]
        last = max(keys[:PAGE], default="")

        def current(key):
            version = names[bucket + key]
            return xml(Contents=xml(Key=key, Size=len(version.data), LastModified=version.time))

        def history(key):
            text = ""
            for at, it in enumerate(reversed(names[bucket + key])):
                fields = xml(Key=key, VersionId=it.id, IsLatest=str(at == 0).lower(), LastModified=it.time)
                text += xml(DeleteMarker=fields) if it.data is None else xml(Version=fields)
            return text

        if "uploads" in query:
            return document("ListMultipartUploadsResult", [xml(Upload=xml(Key=key, UploadId=1)) for key in keys])
        if "versions" in query:
            return document("ListVersionsResult", [history(key) for key in keys], NextKeyMarker=last)
        return document("ListBucketResult", [current(key) for key in keys], NextContinuationToken=last)
