"""A restored cluster applies its age limits at once, so `restore` says how to keep the history."""

from accidents import Fragile
from configured import config
from operated import Site, tigerchat


def test_a_restore_with_an_age_limit_names_an_export_that_works_before_the_first_start(tmp_path, capfd):
    backup = tmp_path / "backup"
    export = tmp_path / "room.jsonl"
    with Fragile(tmp_path / "old", names="a") as old:
        old.start()
        old.publish("aging", "okapi")
        old.ctl("retention", "set", "--age", "1d", "--yes")
        old.ctl("backup", "--to", backup)

    with Site(tmp_path / "new", "a") as new:
        source = ["--from", backup, "--backup-key", old.folder / "operator/backup.key", "--unverified"]
        tigerchat("restore", *source, "--config", config(new, "a"))
        assert "run `tigerchat export`" in capfd.readouterr().err
        tigerchat("export", "--config", config(new, "a"), "--room", "aging", "--out", export)

    assert "okapi" in export.read_text()
