"""The output of a run: its progress, its summary and its page."""
