"""Nodes keep their control connections open."""

import signal

from operated import Site
from servers import wait_until

# A connection that is not kept carries at most four requests.
REQUESTS = 8


def wait_for_requests_without_a_handshake(node):
    first_request = {}

    def has_enough():
        before = node.metric("control_connections_total")
        requests = node.metric("control_requests_total")
        first = first_request.setdefault(node.metric("control_connections_total"), requests)
        return before == max(first_request) and requests >= first + REQUESTS

    wait_until("requests arrive on open connections", has_enough)


def test_nodes_and_edges_reuse_their_connections_also_after_a_restart(tmp_path):
    with Site(tmp_path / "cluster", "abe") as site:
        site.start()
        wait_for_requests_without_a_handshake(site["a"])

        site.stop("a", signal.SIGKILL)
        site.spawn("a")
        site["a"].wait()
        wait_for_requests_without_a_handshake(site["a"])
