"""The controller's defaults and limits."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PlacementSettings:
    """The settings for when and where replicas are moved; see ``docs/reference/settings.md``."""

    grace_s: float = 300.0
    retry_s: float = 60.0
    audit_interval_s: float = 30.0
    disk_reserve_bytes: int = 1 << 30
    copy_bytes_per_second: int = 100 << 20
    dead_band: float = 0.2
    auto_interval_s: float = 300.0
    split_bytes: int = 16 << 30
    split_load: float = 0.5


@dataclass(frozen=True, slots=True)
class ControllerSettings:
    """The controller's settings.

    The default limits keep a catalog snapshot well below the maximum size of a gRPC message.
    """

    lease_s: float = 3.0
    leader_lease_s: float = 3.0
    shards_default: int = 0
    replicas_default: int = 1
    log_partitions_default: int = 4
    collections_max: int = 1_000
    sources_max: int = 64
    definitions_max: int = 1_000
    alerts_max: int = 100
    versions_max: int = 256
    definition_bytes_max: int = 65_536
    view_depth_max: int = 16
    files_max: int = 250_000
    nodes_max: int = 10_000
    snapshot_bytes_max: int = 48 << 20
    deletion_grace_s: float = 7 * 86_400.0
    placement: PlacementSettings = PlacementSettings()
