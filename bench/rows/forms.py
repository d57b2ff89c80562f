"""Generated forms of one selective query, each compared with the form that selects two scalars."""

import shlex
import shutil
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from alder.client import connect
from bench import figures
from bench.generators import visits
from bench.harness import form_clients
from bench.harness.alder import AUTH
from bench.harness.form_clients import GRPC, PROTOCOLS, Call, Calls, Clients, Reference, Result
from bench.harness.server import free_port
from bench.queries import forms
from bench.queries.forms import Form
from bench.report import Row, at_most
from bench.world import World

USERS_PER_TENANT: Final = 20
_WARM_UP_RUNS: Final = 2
_FORMS_PER_BASE_RUN: Final = 8
"""Every ratio depends on the base form, so it runs more often than the others."""
_TENANT_ROUNDS: Final = 2
_PAIRS_PER_ROUND: Final = 8
_ERRORS_MAX: Final = 10


class _Cost(NamedTuple):
    """The latency of a query, and the CPU time that all processes of the server used meanwhile."""

    ms: float
    cpu_ms: float


@dataclass(slots=True)
class _Server:
    """A loaded server, with the results that it has returned and the costs of each form."""

    path: Path
    clients: Clients
    calls: Calls
    root: psutil.Process
    cpu_s: dict[int, float] = field(default_factory=dict)
    """The last reading of each process's CPU time, by process id."""
    results: list[tuple[Call, Result]] = field(default_factory=list)
    costs: dict[tuple[str, str], list[_Cost]] = field(default_factory=lambda: defaultdict(list))

    def run(self, protocol: str, form: Form, tenant: int) -> _Cost:
        """Runs a form with new values."""
        call, before_ms = self.calls.draw(form, tenant), self._cpu_ms()
        taken_s, result = figures.timed_s(partial(self.clients.run, protocol, call))
        self.results.append((call, result))
        return _Cost(taken_s * 1e3, self._cpu_ms() - before_ms)

    def cost(self, protocol: str, form: Form) -> _Cost:
        """The medians of a form's timed runs."""
        return _median(self.costs[protocol, form.name])

    def find_processes(self) -> None:
        """Notes the server's processes, one of which may start on demand."""
        every = (self.root, *self.root.children(recursive=True))
        self.cpu_s = {process.pid: 0.0 for process in every} | self.cpu_s

    def _cpu_ms(self) -> float:
        for pid in self.cpu_s:
            with suppress(OSError):  # Idle worker processes exit.
                # The clock of clock_getcpuclockid(3). The times in /proc count in steps of 10 ms.
                self.cpu_s[pid] = time.clock_gettime(~pid << 3 | 2)
        return sum(self.cpu_s.values()) * 1e3


def query_forms(world: World) -> Row:
    """The cost of each form against the base form, on more rows, and with many tenants."""
    options, base = world.options, forms.base_form()
    events, growth = options.form_events, options.form_growth
    generated = _chosen_forms(world)
    work = f"{len(generated)} forms of one selective query over {events:,} nested events"
    row = Row("query-forms", work)
    tenants = max(events // visits.EVENTS_PER_USER // USERS_PER_TENANT, 2)
    with ExitStack() as stack:
        servers = [
            stack.enter_context(_loaded(world, visits.Size(events * factor, tenants), generated))
            for factor in sorted({1, growth})
        ]
        world.say("running the forms")
        _run_forms(servers, generated, options.form_runs, tenants)
        for protocol in PROTOCOLS:
            _compare_forms(row, protocol, servers[0], generated)
            if growth > 1:
                _compare_sizes(row, protocol, servers, [base, *generated], growth)
        if options.each_statement:
            _print_forms(world, servers, [base, *generated])
        if options.form_tenants:
            world.say("running the tenants")
            _compare_tenants(row, servers[0], min(options.form_tenants, tenants))
    world.say("comparing the results with DuckDB's")
    for server in servers:
        _check_results(row, server)
    row.notes.append(
        f"seed {options.form_seed}; medians of {options.form_runs} runs, each with new values; "
        f"default settings and {AUTH}; {sum(len(one.results) for one in servers):,} results "
        "were compared with DuckDB's"
    )
    return row


def _chosen_forms(world: World) -> list[Form]:
    options = world.options
    if options.single_changes:
        generated = forms.single_changes(options.form_seed)
    else:
        generated = forms.generate(options.form_seed, options.forms)
    names = options.statements.split(",")
    return [form for form in generated if form.name in names] or generated


def _run_forms(
    servers: Sequence[_Server], generated: Sequence[Form], runs: int, tenants: int
) -> None:
    """Forms, protocols and servers take turns, so that noise affects all of them equally."""
    turns = []
    for first in range(0, len(generated), _FORMS_PER_BASE_RUN):
        turns += [forms.base_form(), *generated[first : first + _FORMS_PER_BASE_RUN]]
    for run in range(-_WARM_UP_RUNS, runs):
        for server in servers:
            server.find_processes()
            for index, protocol in enumerate(PROTOCOLS):
                for number, form in enumerate(turns):
                    cost = server.run(protocol, form, (2 * number + index) % tenants)
                    if run >= 0:
                        server.costs[protocol, form.name].append(cost)


def _compare_forms(row: Row, protocol: str, server: _Server, generated: Sequence[Form]) -> None:
    base = server.cost(protocol, forms.base_form())
    costs = [server.cost(protocol, form) for form in generated]
    median, slowest = _median(costs), max(costs)
    slowest_form = generated[costs.index(slowest)]
    row.compare(f"{protocol}: two scalars", "ms", base.ms)
    for what, cost in (("the median form", median), ("the slowest form", slowest)):
        verdict = at_most("<= 2.5 x two scalars", cost.ms, base.ms, 2.5)
        row.compare(f"{protocol}: {what}", "ms", cost.ms, {"two scalars": base.ms}, [verdict])
    peers = {"two scalars": base.cpu_ms, "the slowest form": slowest.cpu_ms}
    row.compare(f"{protocol}: server CPU per query, the median form", "ms", median.cpu_ms, peers)
    row.notes.append(f"{protocol}: the slowest form is {_describe(slowest_form)}")


def _compare_sizes(
    row: Row, protocol: str, servers: Sequence[_Server], all_forms: Sequence[Form], growth: int
) -> None:
    times = [[server.cost(protocol, form).ms for server in servers] for form in all_forms]
    ranked = sorted(range(len(times)), key=lambda n: times[n][1] / times[n][0])
    for what, number in (("median", ranked[len(ranked) // 2]), ("largest", ranked[-1])):
        smaller, larger = times[number]
        measure = f"{protocol}: {growth} times the rows and users, the {what} increase of a form"
        verdict = at_most("<= 2 x", larger, smaller, 2)
        row.compare(measure, "ms", larger, {"before": smaller}, [verdict])
    row.notes.append(f"{protocol}: the largest increase is in {_describe(all_forms[ranked[-1]])}")


def _compare_tenants(row: Row, server: _Server, tenants: int) -> None:
    """Compares all tenants in turn with two tenants in turn, each on its own connection.

    A tenant has few users. So that no value is repeated, the two tenants are replaced by the next
    two after a few dozen queries, and the first query of each is not timed.
    """
    form = Form("tenants", {}, ending="newest", wrapper=forms.TENANT_VIEW)
    run = partial(server.run, GRPC, form)
    for tenant in range(tenants):
        run(tenant)
    many, two, last = [], [], tenants - 1
    for _ in range(_TENANT_ROUNDS):
        many += map(run, range(tenants))
        for _ in range(_PAIRS_PER_ROUND):
            pair, last = [last % tenants, (last - 1) % tenants], last - 2
            two += [*map(run, pair * (USERS_PER_TENANT - _TENANT_ROUNDS - 1))][2:]
    whats = ("latency", "server CPU per query")
    for what, ours, theirs in zip(whats, _median(many), _median(two), strict=True):
        verdict = at_most("<= 1.2 x 2 tenants", ours, theirs, 1.2)
        measure = f"{GRPC}: {tenants:,} tenants of one view, {what}"
        row.compare(measure, "ms", ours, {"2 tenants": theirs}, [verdict])


def _print_forms(world: World, servers: Sequence[_Server], all_forms: Sequence[Form]) -> None:
    """Prints a line for each form, the slowest first."""
    base = {protocol: servers[0].cost(protocol, forms.base_form()).ms for protocol in PROTOCOLS}
    lines: dict[str, Mapping[str, float]] = {}
    for form in all_forms:
        grpc, postgres = (servers[0].cost(protocol, form) for protocol in PROTOCOLS)
        lines[_describe(form)] = {
            "ratio": grpc.ms / base[GRPC],
            "ms": grpc.ms,
            "CPU ms": grpc.cpu_ms,
            "pg ratio": postgres.ms / base[form_clients.POSTGRES],
            "pg ms": postgres.ms,
            "growth": servers[-1].cost(GRPC, form).ms / grpc.ms,
        }
    say = partial(world.console.print, markup=False, highlight=False, soft_wrap=True)
    say("".join(f"{title:>9}" for title in next(iter(lines.values()))))
    for text, values in sorted(lines.items(), key=lambda line: -line[1]["ratio"]):
        say("".join(f"{value:9.2f}" for value in values.values()), "", text)


def _check_results(row: Row, server: _Server) -> None:
    users = {user for call, _ in server.results for user in call.users}
    with closing(Reference(server.path, users)) as reference:
        differences = {
            call.form.name: difference
            for call, result in server.results
            if (difference := reference.difference(call, result))
        }
    row.errors += [f"{name}: {text:.800}" for name, text in differences.items()][:_ERRORS_MAX]


def _describe(form: Form) -> str:
    return f"{form.name} ({form.describe()}): {form.sql()}"


def _median(costs: Sequence[_Cost]) -> _Cost:
    return _Cost(*map(figures.median, zip(*costs, strict=True)))


@contextmanager
def _loaded(world: World, size: visits.Size, generated: Sequence[Form]) -> Iterator[_Server]:
    world.say(f"loading {size.events:,} events")
    path = visits.write(world.files / f"visits-{size.events}-{size.tenants}.jsonl", size)
    folder, pg_port = world.scratch / f"forms-{size.events}", free_port()
    arguments = (AUTH, f"--pg-port={pg_port}", *shlex.split(world.options.serve_arguments))
    with ExitStack() as stack:
        alder = world.new_alder(folder, *arguments)
        stack.callback(shutil.rmtree, folder)
        stack.callback(alder.stop)
        alder.load_log(path, size.events, forms.EVENTS)
        form_clients.define(alder.plain, generated)
        alder.await_idle()
        clients = Clients(alder.plain, partial(connect, alder.target), pg_port)
        stack.callback(clients.close)
        calls = Calls(size, world.options.form_seed)
        yield _Server(path, clients, calls, psutil.Process(alder.pid))
