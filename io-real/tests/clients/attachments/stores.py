"""SeaweedFS on loopback, as an S3-compatible store, and a client's steps with an attachment."""

import contextlib
import hashlib
import itertools
import json
import re
import socket
import subprocess
import urllib.error
import urllib.request

from clients import curl
from servers import PATIENCE, Process, free_ports, wait_until

KEY, SECRET = "chat", "not/for+the-log"
PREFIXES = (f"chat/test-{number}" for number in itertools.count())


def transfer(url, data=None, headers=()):
    """The status, the headers and the body of a GET, or of a PUT of `data`."""
    request = urllib.request.Request(url, data, dict(headers), method="GET" if data is None else "PUT")
    try:
        response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers, response.read()


def describe(data, content_type="image/png"):
    return {"size": len(data), "sha256": hashlib.sha256(data).hexdigest(), "content_type": content_type}


def put(grant, data):
    return transfer(grant["url"], data, {it["name"]: it["value"] for it in grant["headers"]})[0]


class Seaweed(Process):
    def __init__(self, folder, host="127.0.0.1", starts=True):
        first, self.folder = free_ports(8, offset=4501), folder
        self.host = host
        self.port, self.url = first, f"http://{host}:{first}"
        identity = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
        (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        self.command = ["weed", "server", f"-dir={folder}", f"-ip={host}", f"-ip.bind={host}", "-s3"]
        self.command += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024"]
        self.command += ["-volume.max=1000", "-s3.port.iceberg=0", f"-s3.config={folder}/s3.json"]
        self.command += [f"-{part}.localSocket={folder}/{part}.sock" for part in ("s3", "filer")]
        for at, part in enumerate(["s3", "master", "volume", "filer"]):
            self.command += [f"-{part}.port={first + at}", f"-{part}.port.grpc={first + 4 + at}"]
        if starts:
            self.start()

    def spawn(self):
        with (self.folder / "weed.log").open("a") as log:
            self.process = subprocess.Popen(self.command, cwd=self.folder, stdout=log, stderr=log)

    def start(self):
        self.spawn()
        self.wait()

    def wait(self):
        def stores():
            assert self.process.poll() is None, (self.folder / "weed.log").read_text()
            with contextlib.suppress(OSError), socket.create_connection((self.host, self.port)):
                self.request("PUT", "chat")
                return self.request("PUT", "chat/ready", "--data=a") == "" and self.request("GET", "chat/ready") == "a"

        wait_until("SeaweedFS stores objects", stores)
        # The second write waits for further volumes, which are made 15 s after the start.
        assert self.request("PUT", "chat/ready", "--data=" + "a" * 2000) == ""

    def request(self, method, path, *arguments):
        signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        arguments = [part for argument in arguments for part in argument.split("=", 1)]
        user = f'user = "{KEY}:{SECRET}"'
        return curl(*signing, "--config", "-", "--request", method, *arguments, f"{self.url}/{path}", stdin=user)

    def bucket(self):
        return Bucket(self, next(PREFIXES))


class Bucket:
    """A prefix that stands for a bucket, because SeaweedFS may take many seconds to allocate another."""

    def __init__(self, store, name):
        self.store, self.name = store, name

    def objects(self):
        """All but the markers."""
        bucket, prefix = self.name.split("/")
        listing = self.store.request("GET", f"{bucket}?list-type=2")
        assert "<IsTruncated>false" in listing, listing
        names = re.findall(f"<Key>{prefix}/(.*?)</Key>", listing)
        return {name for name in names if "/tigerchat/" not in name}

    def attachments(self):
        return {name.rsplit("/", 1)[1] for name in self.objects()}

    def configure(self, node, settings="", sweep_every="200ms"):
        """Gives a node that has not started this bucket for its attachments."""
        section = f'location = "s3://{self.name}/files"\nendpoint = "{self.store.url}"\ncredentials_file = "s3"'
        credentials = f"[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n"
        node.configure(f'\n[attachments]\n{section}\nsweep_every = "{sweep_every}"\n{settings}\n', s3=credentials)

    def environment(self):
        return {"AWS_ENDPOINT_URL": self.store.url, "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
