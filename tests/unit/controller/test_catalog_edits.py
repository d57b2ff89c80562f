"""A list of edits gives one change of the catalog, or the error of the single request."""

from contextvars import copy_context
from dataclasses import replace

import pytest
from catalog_edits import add_column, drop, rename, swap, view

from alder.auth.edit_privileges import authorize_edit
from alder.auth.model import Grant, Identity, Right
from alder.auth.quotas import Quotas
from alder.catalog.model import Collection, Snapshot, next_name
from alder.errors import AlderError, Reason
from alder.states.jobs import Job, JobKind, Operation
from alder.v1 import catalog_pb2
from alder_common.rpc.caller import IDENTITY
from controller.changes import CatalogState, PutCollection, PutJob
from controller.collections.edits import apply_edits, fingerprint
from controller.settings import ControllerSettings

HIDDEN = "a#private01"
COLLECTIONS = Collection("a", 1), Collection("b", 2, key_path="id"), Collection(HIDDEN, 3)
STATE = CatalogState(Snapshot(7, {entry.name: entry for entry in COLLECTIONS}), 4)


def outcome_of(*edits, state=STATE, **limits):
    return apply_edits(state, edits, ControllerSettings(**limits), lambda _: (5, 0))


def committed(*edits, state=STATE):
    return state.applied(outcome_of(*edits, state=state).changes())


def ids(state):
    return {name: entry.collection_id for name, entry in state.snapshot.collections.items()}


def test_a_swap_is_one_revision_and_keeps_the_storage():
    state = committed(*swap("a", "b"))
    assert (state.snapshot.revision, ids(state)) == (8, {"a": 2, "b": 1, HIDDEN: 3})
    collections = state.snapshot.collections
    assert (collections["a"].directory_name, collections["b"].directory_name) == ("2-b", "1-a")
    assert not collections["a"].initial_ends
    assert committed(*swap("a", "b"), state=state).snapshot.collections["a"] == COLLECTIONS[0]


def test_a_private_collection_replaces_one_that_a_view_reads():
    state = committed(view("v", "a"))
    edits = (
        add_column(HIDDEN, 3, "x"),
        drop("a", 1, keep_readers=True),
        rename(HIDDEN, "a", 3),
        add_column("a", 3, "y"),
        view("w", "a"),
    )
    snapshot = committed(*edits, state=state).snapshot
    published = snapshot.collections["a"]
    assert (published.collection_id, published.initial_ends) == (3, (5, 0))
    assert (published.is_private, published.directory_name) == (False, "3-a")
    assert [column.name for column in published.settings.columns] == ["x", "y"]
    assert (snapshot.collections.keys(), snapshot.definitions.keys()) == ({"a", "b"}, {"v", "w"})


def test_a_preview_has_the_new_names_and_the_present_topics():
    preview = outcome_of(drop("a"), rename("b", "c"), rename(HIDDEN, "b"), view("v", "c")).preview()
    shown = {entry.name: entry for entry in map(Collection.from_proto, preview.collections)}
    assert {name: entry.log_topic for name, entry in shown.items()} == {"c": "b", "b": HIDDEN}
    assert {entry.directory_name for entry in shown.values()} == {"2-b", "3-a"}
    assert (preview.revision, preview.removed_collections) == (7, ["a", HIDDEN])
    assert [definition.name for definition in preview.definitions] == ["v"]


def test_a_view_is_renamed_with_its_versions_and_its_acceleration():
    faster = catalog_pb2.AccelerateRequest(name="v", accelerate=True)
    edits = view("v", "a"), view("v", "b", or_replace=True)
    state = committed(*edits, catalog_pb2.CatalogEdit(accelerate=faster))
    old = state.snapshot.definitions["v"]
    assert (len(old.versions), old.accelerate) == (2, True)
    renamed = committed(rename("v", "V"), state=state)
    assert renamed.snapshot.definitions == {"V": replace(old, name="V")}


def test_running_jobs_get_the_new_name():
    job = Job(JobKind.MOVE, (Operation("a", 1), Operation("b", 2)), job_id=1)
    state = committed(rename("a", "c"), state=STATE.applied([PutJob(job)]))
    assert [operation.collection for operation in state.jobs[1].operations] == ["c", "b"]


@pytest.mark.parametrize(
    ("edits", "reason"),
    [
        ([rename("a", "b")], Reason.ALREADY_EXISTS),
        ([rename("a", "a")], Reason.ALREADY_EXISTS),
        ([view("v", "b"), rename("a", "V")], Reason.ALREADY_EXISTS),
        ([view("v", "b"), rename("v", "A")], Reason.ALREADY_EXISTS),
        ([rename("a", "c#private02")], Reason.INVALID_ARGUMENT),
        ([rename("a", "c"), drop("a")], Reason.UNKNOWN_COLLECTION),
        ([rename("a", "c", collection_id=2)], Reason.CONFLICT),
        ([drop("gone", collection_id=9)], Reason.CONFLICT),
        ([view("v", "a"), drop("a")], Reason.CONFLICT),
        ([view("v", HIDDEN)], Reason.UNSUPPORTED),
        ([view("v", "a"), view("v", "v@1", or_replace=True), rename("v", "w")], Reason.UNSUPPORTED),
        ([view("v", "a"), drop("a", keep_readers=True), rename("v", "a")], Reason.INVALID_ARGUMENT),
        ([add_column("b", 2, "id", "UUID")], Reason.UNSUPPORTED),
        ([catalog_pb2.CatalogEdit()], Reason.INVALID_ARGUMENT),
    ],
)
def test_refusals(edits, reason):
    with pytest.raises(AlderError) as raised:
        outcome_of(*edits)
    assert raised.value.reason is reason


def test_a_rebuild_prevents_a_rename_and_ends_with_a_drop():
    state = STATE.applied([PutCollection(Collection(next_name("a"), 4, topic="a"))])
    with pytest.raises(AlderError, match="while it is being rebuilt"):
        outcome_of(rename("a", "c"), state=state)
    assert ids(committed(drop("a"), state=state)) == {"b": 2, HIDDEN: 3}


def test_at_the_limit_a_private_collection_can_only_replace_another():
    def check(**limits):
        assert outcome_of(drop("a"), rename(HIDDEN, "a"), **limits).changes()
        with pytest.raises(AlderError) as raised:
            outcome_of(rename(HIDDEN, "c"), **limits)
        assert raised.value.reason is Reason.LIMIT

    check(collections_max=2)
    context = copy_context()
    grants = frozenset({Grant(Right.DEFINE), Grant(Right.APPEND)})
    context.run(IDENTITY.set, Identity("ann", grants, quotas=Quotas(collections=2)))
    context.run(check)


@pytest.mark.parametrize(
    "edits",
    [swap("a", "b"), [drop("b")], [add_column("a", 1, "x")], [view("v", "b", or_replace=True)]],
)
def test_the_fingerprint_changes_with_the_edits_but_not_with_other_work(edits):
    state = committed(view("v", "a"))
    before = fingerprint(state.snapshot, edits)
    moved = [PutCollection(replace(entry, epoch=2, has_commits=True)) for entry in COLLECTIONS]
    assert fingerprint(state.applied(moved).snapshot, edits) == before
    assert fingerprint(committed(*edits, state=state).snapshot, edits) != before


def user(privileges):
    pairs = (privilege.split(":") for privilege in privileges)
    grants = frozenset(Grant(Right(right), name) for right, name in pairs)
    return Identity("ann", grants, claimed_roles=("analyst",))


@pytest.mark.parametrize(
    ("edit", "privileges"),
    [
        (rename("a", "c"), "define:a query:a define:c append:c"),
        (rename(HIDDEN, "a"), "define:a"),
        (rename(HIDDEN, "c"), "define:a query:a define:c append:c"),
        (drop(HIDDEN), "define:a"),
        (add_column("a", 1, "x"), "define:a"),
        (view("v", "a", "w@2"), "define:v query:a query:w"),
    ],
)
def test_an_edit_needs_exactly_these_privileges(edit, privileges):
    def changes_by(caller):
        context = copy_context()
        context.run(IDENTITY.set, caller)
        state = committed(view("w", "b"), view("w", "b", or_replace=True))
        edits = [drop("a")] if edit.rename.new_name == "a" else []
        return context.run(outcome_of, *edits, authorize_edit(caller, edit), state=state).changes()

    needed = set(privileges.split())
    assert changes_by(user(needed))
    for missing in needed:
        with pytest.raises(AlderError) as raised:
            changes_by(user(needed - {missing}))
        assert raised.value.reason is Reason.FORBIDDEN


def test_the_caller_is_the_publisher_whatever_the_edit_says():
    edit = view("v", "a")
    edit.define.definition.publisher.user = "admin"
    publisher = authorize_edit(user(["define:v", "query:a"]), edit).define.definition.publisher
    assert (publisher.user, publisher.claimed_roles) == ("ann", ["analyst"])
