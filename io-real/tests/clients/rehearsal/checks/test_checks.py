"""Each rule passes a faultless run, and reports a fault that is planted in its record or its observation."""

import re
from dataclasses import replace

import pytest

from rehearsal import record as facts
from rehearsal.checks import CHECKS, access, alerts, check, erasure
from rehearsal.checks.resources import ALLOWANCES
from rehearsal.checks.small_run import PATH, TENANT, SmallRun
from rehearsal.observe.observed import Delivery, Hit, Observed, Read


@pytest.fixture
def run() -> SmallRun:
    return SmallRun()


def assert_fails(run: SmallRun, pattern: str) -> None:
    failures = run.failures()
    assert any(re.match(pattern, failure) for failure in failures), failures


def test_a_faultless_run_passes(run):
    assert run.failures() == []


def test_each_check_fails_with_nothing_to_judge():
    failures = check(facts.Record(), Observed())
    assert {it.check for it in failures if it.message.startswith("nothing to judge")} == CHECKS.keys()


def test_a_saved_observation_is_unchanged(run, tmp_path):
    run.observe().save(tmp_path / "observed.json")
    assert Observed.load(tmp_path / "observed.json") == run.observed


# Faults that everything else follows faithfully, by the failure that they must cause.
DURING_THE_RUN = {
    "delivery: history: edit .* is missing": lambda run: run.history.pop(),
    "delivery: history: kept .* is missing": lambda run: run.alter("kept", marker=None, is_erased=True),
    "delivery: history: the positions": lambda run: run.history.pop(0),
    "delivery: history: .* is repeated": lambda run: run.store(run.record.all(facts.Attempt)[0]),
    "delivery: history: .* was acknowledged at 1": lambda run: run.add(facts.Ack, marker="kept", seq=1),
    "delivery: history: .* was refused": lambda run: run.add(facts.Failed, marker="kept", error="blocked"),
    "delivery: history: .* another author": lambda run: run.alter("kept", author="bob"),
    "delivery: history: .* should edit kept": lambda run: run.alter("edit", parent=1),
    "delivery: history: nobody has sent": lambda run: run.alter("kept", marker="js-direct"),
    "delivery: subscriptions: .* entry 6 in place of 7": lambda run: run.show(run.entry("edit")),
    "delivery: subscriptions: ada got kept at 7": lambda run: run.show(replace(run.send("new"), marker="kept")),
    "delivery: subscriptions: .* no loss explains": lambda run: run.add(
        facts.Discontinuity, user="ada", subscription="ada", reason="retracted", first=1
    ),
    "delivery: the change stream: the cursor": lambda run: run.add(facts.StreamRestart, tenant=TENANT, error="gone"),
    "access: subscriptions: bob got entry 7": lambda run: run.show(run.send("new"), "bob"),
    "access: subscriptions: eve got entry": lambda run: run.show(run.entry("kept"), "eve"),
    "access: subscriptions: ada got other": lambda run: run.show(run.send("other", room="direct")),
    "access: reads: bob": lambda run: run.add(facts.ForbiddenRead, user="bob", method="members", error=None, began=99),
    "alerts: Prometheus: late": lambda run: run.add(facts.Outage, name="late", began=run.now, alerts=["Down"]),
    "alerts: Prometheus: other": lambda run: run.add(facts.Outage, name="other", began=0, alerts=["Full"]),
    "resources: disk: a: nothing to judge": lambda run: run.add(facts.OperatorStep, name="last", began=0),
}


@pytest.mark.parametrize("failure", DURING_THE_RUN)
def test_a_fault_during_the_run_is_reported(run, failure):
    DURING_THE_RUN[failure](run)
    assert_fails(run, failure)


AT_THE_END = {
    "delivery: views: the timeline": lambda run: run.observed.views[0].messages.reverse(),
    "delivery: views: the inbox": lambda run: run.observed.views.append(replace(run.observed.views[0], inbox_head=1)),
    "delivery: the change stream: .* from the start": lambda run: run.observed.changes[PATH].pop(),
    "delivery: the change stream: the follower": lambda run: run.add(facts.Streamed, seq=6, chain="chain-edit"),
    "delivery: webhooks: .* expected 1, found 2": lambda run: run.observed.webhooks[PATH].pop(0),
    "delivery: webhooks: .* expected 1, found 6": lambda run: run.observed.webhooks[PATH].reverse(),
    "delivery: webhooks: .* found 1": lambda run: run.observed.webhooks[PATH].append(Delivery("new", run.history[0])),
    "delivery: webhooks: history .* lacks": lambda run: run.alter("kept", chain="other"),
    "delivery: the change stream: other/room": lambda run: run.observed.changes.update({"other/room": run.history}),
    "delivery: webhooks: history of other/room lacks": lambda run: run.observed.webhooks.update(
        {"other/room": run.observed.webhooks[PATH]}
    ),
    "delivery: search": lambda run: run.observed.search[PATH].pop(),
    "delivery: files": lambda run: run.observed.downloads.update({"kept-file": "another digest"}),
    "erasure: node: the erased text": lambda run: run.stored("node").update(erased="a file"),
    "erasure: node: the scan has found only": lambda run: run.stored("node").clear(),
    "erasure: b: the scan could not": lambda run: run.observed.stores.append(
        replace(run.observed.stores[0], name="b", undecrypted_sectors=1)
    ),
    "access: search: bob can read": lambda run: run.observed.reads.append(Read(PATH, "bob", "search", True)),
    "access: search: bob has found a message": lambda run: run.observed.hits.append(Hit(PATH, "bob", "edit")),
    "access: search: ada has found edit": lambda run: run.observed.hits.append(Hit("other/private", "ada", "edit")),
    "access: search: nothing to judge": lambda run: run.observed.hits.clear(),
    "access: peer: kept": lambda run: run.stored("peer").update(kept="a file"),
    "access: logs: kept": lambda run: run.stored("logs").update(kept="a file"),
    "alerts: Prometheus: an alert is still": lambda run: run.observed.alerts.append("firing: Down"),
}


@pytest.mark.parametrize("failure", AT_THE_END)
def test_a_fault_in_one_copy_is_reported(run, failure):
    run.observe()
    AT_THE_END[failure](run)
    assert_fails(run, failure)


def test_a_users_messages_must_keep_their_order(run):
    first = run.attempt("first")
    run.send("second")
    run.commit(first)
    assert_fails(run, "delivery: history: second .* is reordered")


def test_concurrent_messages_of_two_users_may_have_any_order(run):
    first = run.attempt("first", user="cy")
    run.send("second")
    run.commit(first)
    assert run.failures() == []


def test_a_webhook_may_be_repeated_under_its_id(run):
    run.observe().webhooks[PATH] *= 2
    assert run.failures() == []


def test_a_room_without_markers_may_be_missing_from_the_record(run):
    entry = replace(run.history[0], marker=None)
    run.observe().changes[f"{TENANT}/bulk"] = [entry]
    run.observed.webhooks[f"{TENANT}/bulk"] = [Delivery("bulk", entry)]
    assert run.failures() == []


def test_a_listed_and_retracted_loss_is_accepted(run):
    run.show(run.send("lost"))
    lost = run.lose_last_entry()
    run.add(facts.Discontinuity, user="ada", subscription="ada", reason="retracted", first=lost.seq)
    run.add(facts.StreamRestart, tenant=TENANT, error="cluster_replaced")
    run.show(run.send("later"))
    assert run.failures() == []


def test_a_loss_excuses_only_its_listed_entries(run):
    run.send("unlisted")
    run.send("lost")
    run.lose_last_entry()
    run.history.pop()
    assert_fails(run, "delivery: history: unlisted .* is missing")


def test_a_loss_does_not_excuse_a_text_that_the_standby_had(run):
    run.send("old")
    run.now += 600
    run.lose_last_entry(cut=run.now)
    assert_fails(run, "delivery: history: old .* is missing")


def test_a_loss_excuses_an_old_attempt_that_was_acknowledged_after_the_cut(run):
    attempt = run.attempt("slow")
    run.now += 600
    cut = run.now
    run.commit(attempt)
    run.lose_last_entry(cut=cut)
    assert run.failures() == []


def test_a_subscriber_must_learn_of_a_loss(run):
    run.show(run.send("lost"))
    run.lose_last_entry()
    run.send("replacement")
    run.show(run.send("later"))
    assert_fails(run, "delivery: subscriptions: .* without a retraction")


def test_a_lost_removal_is_excused_only_until_the_rejoin(run):
    promoted = run.now
    run.show(run.send("before"), "bob")
    run.add(facts.Loss, cut=0, promoted=promoted)
    run.show(run.send("after"), "bob")
    assert run.failures() == [f"access: subscriptions: bob got entry 8 of {PATH} without the right to it"]


@pytest.mark.parametrize("place", ["history", "views", "the change stream", "search", "files", "index", "bucket"])
def test_an_erasure_covers_the_edits_and_files_of_its_message(run, place):
    run.add(facts.Erasure, marker="kept")
    assert_fails(run, f"erasure: {place}: the erased (text edit|file of kept) ")


def show_again(run: SmallRun, marker: str, seconds: int) -> None:
    run.now += seconds
    run.add(facts.Shown, user="ada", seq=5, marker=marker)


@pytest.mark.parametrize("marker", ["erased", "erased-file"])
def test_erased_text_may_be_shown_only_within_the_grace_time(run, marker):
    show_again(run, marker, 80)
    assert run.failures() == []

    show_again(run, marker, 600)
    assert_fails(run, "erasure: subscriptions: ada got the erased (text|file of) erased ")


def test_a_deleted_users_text_may_not_be_shown_later(run):
    run.add(facts.Deletion, tenant=TENANT, user="ada", erases=True, began=run.now)
    show_again(run, "edit", 600)
    assert_fails(run, "erasure: subscriptions: ada got the erased text edit ")


def test_a_lost_erasure_is_excused_only_until_the_rejoin(run):
    show_again(run, "erased", 600)
    run.add(facts.Loss, cut=0, promoted=run.now - 500)
    assert run.failures() == []

    show_again(run, "erased", 600)
    assert_fails(run, "erasure: subscriptions: ada got the erased text erased ")


def test_a_loss_does_not_excuse_an_old_erasure(run):
    show_again(run, "erased", 600)
    run.add(facts.Loss, cut=run.now - 20, promoted=run.now - 10)
    assert_fails(run, "erasure: subscriptions: ada got the erased text erased ")


def test_an_erasure_in_matrix_has_time_to_cross(run):
    run.send("remote", sdk="matrix")
    run.erase("remote")
    show_again(run, "remote", 240)
    assert run.failures([erasure.erased_text_is_not_shown_later]) == []


def test_a_webhook_may_have_erased_text_only_within_the_grace_time(run):
    deliveries = run.observe().webhooks[PATH]
    first = deliveries[4]
    entry = replace(first.entry, marker="erased", is_erased=False)

    deliveries.append(Delivery(first.id, entry, run.now))
    assert run.failures() == []

    deliveries.append(Delivery(first.id, entry, run.now + 600))
    assert_fails(run, "erasure: webhooks: the receiver got the erased text erased ")


def test_a_deletion_covers_the_texts_and_rights_of_its_user(run):
    run.add(facts.Deletion, tenant=TENANT, user="ada", erases=True, began=run.now)
    run.show(run.send("later", user="cy"))
    assert_fails(run, "erasure: history: the erased text js-direct")
    assert_fails(run, "access: subscriptions: ada got entry 7")


def test_a_deleted_member_may_not_get_the_next_text(run):
    run.add(facts.Shown, room="lounge", user="guest", seq=2, marker="farewell")
    assert run.failures() == [f"access: subscriptions: guest got entry 2 of {TENANT}/lounge without the right to it"]


def test_a_deletion_without_a_later_text_proves_nothing(run):
    run.record = facts.Record()
    run.add(facts.Room, kind="private", members=["ada", "bob"])
    run.show(run.send("last"), "bob")
    run.add(facts.Deletion, tenant=TENANT, user="bob", erases=False, began=run.now)

    (failure,) = run.failures([access.a_deletion_was_put_to_the_test])
    assert "nothing to judge" in failure


@pytest.mark.parametrize(("seconds", "passes"), [(0, True), (60, False)])
def test_a_deleted_user_may_read_an_open_room_only_until_the_revocation_is_due(run, seconds, passes):
    run.add(facts.Room, room="hall", kind="large", members=[], is_open=True)
    run.now += seconds
    entry = run.send("public", room="hall")
    run.add(facts.Shown, room="hall", user="guest", seq=entry.seq, marker=entry.marker)
    assert (run.failures() == []) == passes


def test_the_object_of_an_erased_encrypted_file_must_be_gone(run):
    run.add(facts.Room, room="encrypted", kind="encrypted", members=["ada"])
    run.add(facts.File, room="encrypted", marker="secret-file", message="secret", user="ada", id="7", sha256="digest")
    run.attempt("secret", room="encrypted")
    run.observe().objects.append("7")
    assert run.failures() == []

    run.add(facts.Erasure, room="encrypted", marker="secret")
    assert_fails(run, "erasure: the bucket: the erased file of secret .* is the object 7")


def test_no_store_may_have_the_text_of_an_encrypted_room(run):
    run.add(facts.Room, room="encrypted", kind="encrypted", members=["ada"])
    run.attempt("secret", room="encrypted")
    run.observe()
    run.stored("node")["secret"] = "a file"
    assert_fails(run, "access: node: secret")


@pytest.mark.parametrize("resource", ALLOWANCES)
def test_steady_growth_fails_but_a_single_allocation_passes(run, resource):
    noise = ALLOWANCES[resource].noise
    run.sample("b", resource, [noise] * 6 + [5 * noise] * 6)
    assert run.failures() == []

    run.sample("c", resource, [second * noise for second in range(12)])
    assert_fails(run, f"resources: {resource}: c: keeps growing")


def test_descriptors_that_a_step_has_left_open_are_reported(run):
    run.sample("b", "descriptors", [50] * 6 + [500] * 18)
    run.add(facts.OperatorStep, name="drain", began=7, time=8)
    assert_fails(run, "resources: descriptors: b: has grown from 50 to 500")


@pytest.mark.parametrize(
    ("seconds", "firing", "passes"),
    [(10, [], True), (280, [], False), (280, ["TigerChatSearchDown"], False), (280, ["TigerChatUnavailable"], True)],
)
def test_a_long_wait_of_a_probe_needs_an_alert_that_explains_it(run, seconds, firing, passes):
    run.add(facts.Room, room="probe", kind="probe", members=["ada"])
    probe = run.attempt("probe", room="probe")
    run.add(facts.AlertSample, firing=firing)
    run.now += seconds
    run.commit(probe)
    assert (run.failures([alerts.long_waits_raise_alerts]) == []) == passes


@pytest.mark.parametrize(("step", "passes"), [("lost-region", True), ("lost-disk", False)])
def test_a_probe_may_wait_long_only_for_a_lost_region(run, step, passes):
    run.add(facts.Room, room="probe", kind="probe", members=["ada"])
    probe = run.attempt("probe", room="probe")
    run.now += 22
    run.commit(probe)
    run.add(facts.OperatorStep, name=step, began=probe.time)
    assert (run.failures([alerts.only_a_lost_region_stops_users]) == []) == passes


def test_a_run_without_a_block_fails():
    (finding,) = access.a_block_was_put_to_the_test(facts.Record(), Observed())
    assert finding.message.startswith("nothing to judge")


def test_an_alert_must_name_each_node_of_its_outage(run):
    sample = run.add(facts.AlertSample, firing=["Down", "Full"], instances={"Down": ["a", "c"], "Full": ["b"]})
    run.add(facts.Outage, name="two", began=sample.time, alerts=["Down"], instances=["a", "b"])
    assert run.failures() == ["alerts: Prometheus: two (1 s) raised no alert for b; the alerts named ['a', 'c']"]
