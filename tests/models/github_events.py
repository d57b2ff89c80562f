"""Events in the shape of GitHub's public ones, made from a seed: all names and texts are invented.

They make good test data: the payload has different fields for each type of event, a pull request
has hundreds, many are null or missing, lists hold objects or are empty, and strings are long and
full of characters that JSON has to escape.
"""

import json
import random
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

Json = dict[str, object]

PEOPLE = 600
REPOSITORIES = 700
EVENTS_PER_SECOND = 25
FIRST_EVENT = datetime(2026, 3, 1, 14, 59, 50, tzinfo=UTC)
API = "https://api.example.com"
LINKS = (
    "archive",
    "check",
    "close",
    "comment",
    "commit",
    "follow",
    "label",
    "merge",
    "star",
    "tag",
)
USER_LINKS = [f"{link}s_url" for link in LINKS]
REPOSITORY_LINKS = [
    f"{part}_{link}"
    for part in ("git", "hook", "issue", "key", "pull", "team")
    for link in USER_LINKS
]
SYLLABLES = ("ka", "lo", "mi", "ne", "ru", "sta", "vel", "zor")
PHRASES = (
    "Reads the index twice",
    "fixes the 'late' rows",
    'says "done" too early',
    "C:\\temp\\new",
    "größer als früher",
    "これは試験です",
    "🚀 faster 👩‍💻",
    "| a\t| b |",
    "```sql\nSELECT 1;\n```",
    "100 % of <b>them</b> & more",
    "e\u0301 is é",
)


def github_events(count: int, seed: int = 2) -> list[str]:
    """The events as JSON texts, in the order of their time."""
    rng = random.Random(seed)
    events = [_event(rng, number) for number in range(count)]
    return [json.dumps(event, ensure_ascii=False, separators=(",", ":")) for event in events]


def _event(rng: random.Random, number: int) -> Json:
    kind = rng.choices(list(_PAYLOADS), [share for share, _ in _PAYLOADS.values()])[0]
    repository = _skewed(rng, REPOSITORIES)
    name = _repository_name(repository)
    event: Json = {
        "id": str(41_000_000_000 + number * 37),
        "type": kind,
        "actor": _actor(_skewed(rng, PEOPLE)),
        "repo": {"id": repository * 104_729, "name": name, "url": f"{API}/repos/{name}"},
        "payload": _PAYLOADS[kind][1](rng),
        "public": rng.random() < 0.9,
        "created_at": _time(number // EVENTS_PER_SECOND),
    }
    if rng.random() < 0.2:
        event["org"] = _actor(repository % PEOPLE)
    return event


def _skewed(rng: random.Random, count: int) -> int:
    """A random number from 1 to ``count``, skewed towards low numbers."""
    return 1 + int(count * rng.random() ** 1.5)


def _login(person: int) -> str:
    return "".join(SYLLABLES[person // 8**place % 8] for place in range(4))


def _repository_name(number: int) -> str:
    return f"{_login(number % PEOPLE)}/{SYLLABLES[number % 8]}.{SYLLABLES[number % 7]}_{number}"


def _time(seconds: int) -> str:
    return (FIRST_EVENT + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%SZ")


def _past(rng: random.Random) -> str:
    return _time(-rng.randrange(10**8))


def _hash(rng: random.Random) -> str:
    return f"{rng.getrandbits(160):040x}"


def _big(rng: random.Random) -> int:
    """A random integer that is too large for a float to hold exactly."""
    return rng.randrange(1 << 53, 1 << 63)


def _text(rng: random.Random, phrases_max: int) -> str:
    """A random text. Most are short, a few are long."""
    count = 1 + int(phrases_max * rng.random() ** 6)
    return rng.choice([" ", "\n", "\r\n\r\n"]).join(rng.choices(PHRASES, k=count))


def _actor(person: int) -> Json:
    login = _login(person)
    return {
        "id": person * 131_071,
        "login": login,
        "display_login": login,
        "gravatar_id": "",
        "url": f"{API}/users/{login}",
    }


def _user(rng: random.Random) -> Json:
    person = _skewed(rng, PEOPLE)
    login = _login(person)
    links = {link: f"{API}/users/{login}/{link}{{/id}}" for link in USER_LINKS}
    return {"login": login, "id": person * 131_071, **links, "type": "User", "site_admin": False}


def _repository(rng: random.Random) -> Json:
    number = _skewed(rng, REPOSITORIES)
    name = _repository_name(number)
    links = {link: f"{API}/repos/{name}/{link}{{/sha}}" for link in REPOSITORY_LINKS}
    license_: Json = {"key": "mit", "name": "MIT License", "url": f"{API}/licenses/mit"}
    return {
        "id": number * 104_729,
        "full_name": name,
        "private": False,
        "owner": _user(rng),
        "description": _text(rng, 3) if rng.random() < 0.7 else None,
        "fork": rng.random() < 0.5,
        **links,
        "created_at": _past(rng),
        "size": rng.randrange(10**6),
        "language": rng.choice(["Python", "C++", "Rust"]),
        "has_wiki": rng.random() < 0.8,
        "mirror_url": None,
        "license": license_ if number % 4 else None,
        "default_branch": rng.choice(["main", "trunk"]),
    }


def _labels(rng: random.Random) -> list[Json]:
    """A random list of labels, usually empty."""
    return [
        {"id": _big(rng), "name": rng.choice(PHRASES), "description": None, "default": False}
        for _ in range(rng.choice([0, 0, 0, 1, 3]))
    ]


def _issue(rng: random.Random) -> Json:
    """What issues and pull requests have in common."""
    closed = rng.random() < 0.3
    assignee = _user(rng) if rng.random() < 0.05 else None
    return {
        "id": _big(rng),
        "number": rng.randrange(1, 5_000),
        "title": _text(rng, 2),
        "user": _user(rng),
        "labels": _labels(rng),
        "state": "closed" if closed else "open",
        "assignee": assignee,
        "assignees": [assignee] if assignee else [],
        "milestone": {"title": "2.0", "due_on": None} if rng.random() < 0.03 else None,
        "created_at": _past(rng),
        "closed_at": _past(rng) if closed else None,
        "body": _text(rng, 900) if rng.random() < 0.95 else None,
    }


def _pull_request(rng: random.Random) -> Json:
    ends = {
        end: {"ref": _branch(rng), "sha": _hash(rng), "user": _user(rng), "repo": _repository(rng)}
        for end in ("head", "base")
    }
    return {**_issue(rng), "requested_teams": [], **ends, "draft": rng.random() < 0.1}


def _branch(rng: random.Random) -> str:
    names = ["main", "trunk", f"fix/{rng.choice(SYLLABLES)}-{rng.randrange(60)}"]
    return rng.choices(names, [5, 4, 3])[0]


def _push(rng: random.Random) -> Json:
    size = rng.choices([0, 1, 2, rng.randrange(3, 20), rng.randrange(20, 700)], [3, 80, 8, 6, 3])[0]
    commits = [
        {
            "sha": _hash(rng),
            "author": {"name": rng.choice(PHRASES), "email": f"{_login(number)}@example.com"},
            "message": _text(rng, 20),
            "distinct": rng.random() < 0.9,
        }
        for number in range(min(size, 20))
    ]
    ref = f"refs/heads/{_branch(rng)}"
    return {"push_id": _big(rng), "size": size, "ref": ref, "head": _hash(rng), "commits": commits}


def _create(rng: random.Random) -> Json:
    kind = rng.choice(["branch", "tag", "repository"])
    return {
        "ref": None if kind == "repository" else _branch(rng),
        "ref_type": kind,
        "master_branch": "main",
        "description": _text(rng, 2) if rng.random() < 0.5 else None,
    }


def _open_or_merge(rng: random.Random) -> Json:
    """Opens a pull request, or closes and merges it."""
    pull_request = _pull_request(rng)
    closed = pull_request["state"] == "closed"
    pull_request |= {
        "merged": closed,
        "merged_by": _user(rng) if closed else None,
        "additions": int(7_000 * rng.random() ** 8),
        "deletions": int(900 * rng.random() ** 8),
    }
    return {"action": "closed" if closed else "opened", "pull_request": pull_request}


def _comment(rng: random.Random) -> Json:
    """A random comment. Its position is a number, a string or null."""
    position = rng.choice([rng.randrange(90), "outdated", None])
    return {"id": _big(rng), "user": _user(rng), "position": position, "body": _text(rng, 90)}


def _release(rng: random.Random) -> Json:
    version = f"v{rng.randrange(9)}.{rng.randrange(9)}"
    return {"id": _big(rng), "author": _user(rng), "tag_name": version, "assets": [], "body": ""}


_PAYLOADS: dict[str, tuple[int, Callable[[random.Random], Json]]] = {
    "PushEvent": (420, _push),
    "CreateEvent": (103, _create),
    "PullRequestEvent": (62, _open_or_merge),
    "WatchEvent": (58, lambda rng: {"action": "started"}),
    "IssueCommentEvent": (
        33,
        lambda rng: {"action": "created", "issue": _issue(rng), "comment": _comment(rng)},
    ),
    "PullRequestReviewEvent": (
        27,
        lambda rng: {"action": "created", "pull_request": _pull_request(rng)},
    ),
    "DeleteEvent": (23, lambda rng: {"ref": _branch(rng), "ref_type": "branch"}),
    "IssuesEvent": (
        20,
        lambda rng: {"action": rng.choice(["opened", "reopened"]), "issue": _issue(rng)},
    ),
    "ForkEvent": (19, lambda rng: {"forkee": _repository(rng)}),
    "ReleaseEvent": (9, lambda rng: {"action": "published", "release": _release(rng)}),
    "MemberEvent": (7, lambda rng: {"action": "added", "member": _user(rng)}),
    "GollumEvent": (4, lambda rng: {"pages": [{"title": _text(rng, 2), "summary": None}]}),
    "PublicEvent": (4, lambda rng: {}),
}
"""For each type of event: its relative frequency, and the function that makes its payload."""
