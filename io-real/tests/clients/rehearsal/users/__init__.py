"""The users who chat throughout a rehearsal."""

from rehearsal.users.population import Users

__all__ = ["Users"]
