"""The namespaces. The users, the operator and all services are in the hub, which has no route out of the stage."""

import os

from two_regions import LongLink, ip

ROUND_TRIP = 0.06
# The address at which every node reaches the services.
HUB = "10.62.9.1"
PEER_SIDE = 2
PEER_HOST = f"10.62.{PEER_SIDE}.2"


def gateway(side: int) -> str:
    """The address from which the hub's connections reach a side."""
    return f"10.62.{side}.1"


class Network(LongLink):
    """The two regions with their delay, and a third side for the peer cluster."""

    def __init__(self) -> None:
        super().__init__(ROUND_TRIP)
        ip(f"address add {HUB}/32 dev lo")

        device = f"side{PEER_SIDE}"
        self.sides.append(self.create())
        ip(f"link add near type veth peer name {device} netns /proc/{os.getpid()}/fd/{self.hub}")
        ip(f"address add {PEER_HOST}/24 dev near", "link set near up")
        self.enter(self.hub)
        ip(f"address add {gateway(PEER_SIDE)}/24 dev {device}", f"link set {device} up")

        for side in range(len(self.sides)):
            with self.inside(side):
                ip(f"route add {HUB} via {gateway(side)}")
