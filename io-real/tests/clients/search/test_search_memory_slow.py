"""The memory of the search service."""

import re
from pathlib import Path

from searches import Searched
from servers import wait_until

COMMITS = 30
# The buffers of about two commits.
GROWTH_KIB_MAX = 32 << 10


def test_commits_leave_no_buffers_behind(tmp_path):
    tenants = ("default", "acme")
    with Searched(tmp_path, tenants) as site:
        status = Path(f"/proc/{site.begin().service.process.pid}/status")

        def memory_kib():
            return int(re.search(r"RssAnon:\s+(\d+)", status.read_text())[1])

        before = memory_kib()
        for tenant in tenants:
            site.ok("room_open", None, tenant, room="general")
        for _ in range(COMMITS):
            for tenant in tenants:
                site.settle("general", tenant=tenant)

        wait_until("the buffers are returned", lambda: memory_kib() < before + GROWTH_KIB_MAX)
