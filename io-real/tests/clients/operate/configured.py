"""Steps that the tests of the shared configuration have in common."""

import re
import shutil
import subprocess

from clients import rpc
from operated import make_key, tigerchat
from servers import BINARY, PATIENCE, Member, free_ports, wait_until


def config(site, name):
    return site.folder / name / "tigerchat.toml"


def edit(site, name, change):
    config(site, name).write_text(change(config(site, name).read_text()))


def without(text, *tables):
    """A configuration without the tables whose names begin like these."""
    return re.sub(rf"^\[({'|'.join(tables)})\b.*\n([^\[\n].*\n|\n)*", "", text, flags=re.MULTILINE)


def refused(*arguments):
    done = subprocess.run([BINARY, *map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode != 0, done.stdout
    return done.stderr


def login(node, token):
    """The user's name, or the number of the error."""
    reply = rpc(f"http://127.0.0.1:{node.port}", token, {"whoami": {}})[2]
    return reply.get("error", {}).get("code") or reply["whoami"]["user"]


def accepts(node, token):
    wait_until("the token is accepted", lambda: node.admin("/readyz") and login(node, token) == "ada")


def key_table(tenant, name, file, algorithm="EdDSA"):
    return f'\n[tenants.{tenant}.keys.{name}]\nalgorithm = "{algorithm}"\nkey_file = "{file}"\n'


def list_tenant(site, name, number):
    """Adds a tenant to every file."""
    public = make_key(site.folder / f"operator/{name}.key")
    for node in site.nodes.values():
        (node.folder / f"{name}.key").write_text(public)
    site.edit_all(lambda text: f"{text}\n[tenants.{name}]\nid = {number}\n{key_table(name, 'main', name + '.key')}")


def add_host(site, name, kind, adds=True):
    """Creates and starts a node or an edge. As on other hosts, the files of the running nodes stay as they are."""
    port, files = free_ports(4, offset=4100), {config(site, it): config(site, it).read_text() for it in site.nodes}
    printed = tigerchat("init", site.folder, "--add", f"--{kind}={name}=127.0.0.1:{port}")
    for path, text in files.items():
        path.write_text(text)
    site.nodes = {**site.nodes, name: Member(site.folder, name, port, site.settings)}
    site.spawn(name)
    if kind == "node" and adds:
        site.ctl("node", "add", name, "--timeout", f"{PATIENCE}s")
    return printed


def wipe(site, name):
    site.stop(name)
    shutil.rmtree(site[name].folder / "data")
    site.spawn(name)
