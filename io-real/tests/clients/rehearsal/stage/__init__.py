"""The whole deployment of a rehearsal, set up as the manual says."""

from rehearsal.stage.backend import Refused
from rehearsal.stage.deployment import Stage

__all__ = ["Refused", "Stage"]
