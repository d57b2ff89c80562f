"""Who may use each rpc, HTTP route and PostgreSQL message; not derived from the server's rules.

The users are those of :mod:`callers`, and requests are about the collection ``events``. Nodes may
do everything, and callers without a valid token only what is PUBLIC.
"""

from callers import USERS
from pygwire import messages as pg

NODES = frozenset({"node"})
ADMINS = NODES | {"admin"}
ANY_USER = NODES | set(USERS)
ANY_RIGHT = ANY_USER - {"idle", "elsewhere"}
APPEND = ADMINS | {"writer"}
DEFINE = ADMINS | {"definer"}
BACKUP = ADMINS | {"archivist"}
RECORDS = BACKUP | {"repairer"}
QUERY = RECORDS | {"reader"}
OPERATE_ALL = BACKUP | {"operator"}
OPERATE = OPERATE_ALL | {"keeper", "repairer"}

_RPCS = {
    "Health": {"Check Watch": ANY_USER},
    "ServerReflection": {"ServerReflectionInfo": ANY_USER},
    "Access": {
        "WhoAmI": ANY_USER,
        "CreateToken RevokeToken ChangeRole ChangeUser DescribeAccess": ADMINS,
    },
    "Appends": {"Stream": APPEND},
    "Catalog": {
        "Watch ListAlerts": ANY_USER,
        "CreateAlert DropAlert": DEFINE,
        "CreateCollection DropCollection AddColumns Define Undefine Accelerate": DEFINE,
        "EditCatalog KeepPrivate": DEFINE,
        "Rebuild": DEFINE | OPERATE,
        "NewGeneration SetLogTrimming ChangeSources": OPERATE,
        "AllowDeletions Erase Mirror": ADMINS,
        "ClaimIndex": APPEND,
        "AlterCollection": DEFINE,
        "AddConventions": APPEND,
        "RecordBackup": BACKUP,
        "SettleFiles": NODES,
        "RegisterPartitions StoreVerdict DeclareTable Heartbeat ClaimAlerts UpdateAlert": NODES,
    },
    "Checkpoints": {"Hold ReadChunk": BACKUP},
    "Cluster": {
        "SetReplicas DiscardReplicas": OPERATE,
        "Promote": ADMINS,
        "DescribeCluster ChangeNode SetAutoBalance GiveUpObjects": OPERATE_ALL,
        "PlanJob SubmitJob ListJobs ChangeJob": OPERATE_ALL,
    },
    "Json": {"Append Producer": APPEND, "Execute Subscribe": QUERY},
    "Leaf": {
        "Apply Advance Positions Execute Describe CheckIndex KeepPartials Replicas": NODES,
        "ListQuarantine Redrive DropQuarantined FindRecords Openings": NODES,
    },
    "Log": {
        "Append Producer": APPEND,
        "Offsets": ANY_RIGHT,
        "Read": RECORDS,
        "CreateTopic DeleteTopic RoundCut AwaitAnnouncement": NODES,
    },
    "Proof": {"Digest Probe CheckStored": RECORDS},
    "Query": {
        "Execute Subscribe DescribeStatement": QUERY,
        "DescribeCollection": ANY_RIGHT,
        "Status ListQueries CancelQuery": ANY_USER,
        "OpenSession ControlTransaction StageRecords": ANY_USER,
        "ListQuarantine RedriveQuarantine": RECORDS,
        "DropQuarantined": OPERATE,
    },
    "Sessions": {"Run": ANY_USER},
    "Tailer": {
        "Describe Redrive ListTables Reach FindRecords CheckRecords FindCommit ReleaseSource": NODES
    },
}
RPCS = {
    f"{service}/{rpc}": users
    for service, rules in _RPCS.items()
    for rpcs, users in rules.items()
    for rpc in rpcs.split()
}
NOT_SERVED = {"Health/List"}
_STANDARD = {"Health", "ServerReflection"}
_CONTROL = _STANDARD | {"Access", "Appends", "Catalog", "Checkpoints", "Cluster", "Log"}
SERVICES = {
    "controller": _CONTROL,
    "leaf": _STANDARD | {"Leaf", "Proof", "Checkpoints"},
    "tailer": _STANDARD | {"Tailer"},
    "aggregator": _CONTROL | {"Query", "Proof", "Json", "Sessions"},
    "server": _CONTROL | {"Query", "Proof", "Json", "Sessions"},
}

PUBLIC = ("GET /", "GET /v1/openapi.json", "GET /console/*")
ROUTES = {
    "POST /v1/query": QUERY,
    "POST /v1/subscribe": QUERY,
    "PUT /v1/collections/{name}": DEFINE,
    "POST /v1/collections/{name}/documents": APPEND,
    "POST /v1/collections/{name}/files": APPEND,
    "POST /v1/collections/{name}/files/preview": APPEND,
    "GET /v1/collections/{name}/quarantine": RECORDS,
    "POST /v1/collections/{name}/quarantine/redrive": RECORDS,
    "POST /v1/collections/{name}/quarantine/drop": OPERATE,
    "POST /v1/logs": APPEND,
    "POST /v1/traces": APPEND,
    "GET /v1/session": ANY_USER,
    "GET /v1/catalog": ANY_USER,
    "GET /v1/functions": ANY_USER,
    "GET /v1/status": ANY_USER,
    "GET /v1/cluster": OPERATE_ALL,
    "GET /v1/jobs": OPERATE_ALL,
    "GET /v1/queries": ANY_USER,
    "DELETE /v1/queries/{query_id}": ANY_USER,
}

SELECT = "SELECT n FROM events"
_PARSE, _BIND, _SYNC = pg.Parse(query=SELECT), pg.Bind(), pg.Sync()
_COPY = pg.Query("COPY events (n) FROM STDIN")
EXCHANGES = {
    "query": ([pg.Query(SELECT)], QUERY),
    "cursor": ([pg.Query(f"DECLARE c CURSOR FOR {SELECT}")], QUERY),
    "copy out": ([pg.Query("COPY events TO STDOUT")], QUERY),
    "copy in": ([_COPY, pg.CopyData(b"2\n"), pg.CopyDone()], APPEND),
    "copy given up": ([_COPY, pg.CopyFail("no")], APPEND),
    "definition": ([pg.Query("DROP VIEW IF EXISTS events_gone")], DEFINE),
    "prepare": ([_PARSE, _BIND, pg.Flush(), pg.Close("S"), _SYNC], ANY_USER),
    "describe statement": ([_PARSE, pg.Describe("S"), _SYNC], QUERY),
    "describe portal": ([_PARSE, _BIND, pg.Describe("P"), _SYNC], QUERY),
    "execute": ([_PARSE, _BIND, pg.Execute(), _SYNC], QUERY),
    "function": ([pg.FunctionCall()], ANY_USER),
    "goodbye": ([pg.Terminate()], ANY_USER),
}
"""Messages of a session in an order that makes sense, and who gets through all of them."""
OF_LOGINS = {pg.PasswordMessage, pg.SASLInitialResponse, pg.SASLResponse}
