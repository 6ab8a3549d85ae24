"""What the deployment shows during a rehearsal, and at its end."""

from rehearsal.observe.final import observe
from rehearsal.observe.observed import Observed
from rehearsal.observe.sampler import Sampler

__all__ = ["Observed", "Sampler", "observe"]
