"""Keeps callers from using the server's own permissions while authentication is off.

A source makes the server read files, send passwords and connect to addresses. With authentication,
only admins may add one (:mod:`alder_server.guard.rules`). Without it, every port checks that the
operator has allowed the source, or that the caller is the server's own user.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from google.protobuf.descriptor import ServiceDescriptor

from alder.auth.owner_proof import is_proven
from alder.catalog.file_url import FileUrl
from alder.catalog.model import Snapshot
from alder.catalog.source_kinds import is_file_url
from alder.common_errors import forbidden, invalid
from alder.v1 import catalog_pb2, tailer_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_server.guard.allowed_sources import AllowedSources

_CATALOG_WAIT_S: Final = 5.0
"""How long a node waits for a source that the controller may know before it does."""
_METHODS: Final = (
    "create_collection", "change_sources", "mirror", "register_partitions", "list_tables", "reach",
    "release_source",
)  # fmt: skip


class SourceGuard:
    """Wraps the services whose requests name sources."""

    def __init__(self, allowed: AllowedSources) -> None:
        self._allowed = allowed
        self._follower: CatalogFollower | None = None

    def follow(self, follower: CatalogFollower) -> None:
        """Sets the catalog follower that knows the existing sources."""
        self._follower = follower

    def service[T](self, service: ServiceDescriptor, implementation: T) -> T:
        """Returns a proxy that checks requests, or the service itself if it needs none."""
        if service.name not in ("Catalog", "Tailer"):
            return implementation
        return cast(T, _Checked(implementation, self))

    async def check(self, request: object) -> None:
        """Raises AlderError(FORBIDDEN) if the request names a source that its caller may not."""
        match request:
            case catalog_pb2.CreateCollectionRequest():
                request.within[:] = await self._check_new(request.source_urls, request.owner_proof)
            case catalog_pb2.ChangeSourcesRequest():
                request.within[:] = await self._check_new(request.add_urls, request.owner_proof)
            case catalog_pb2.MirrorRequest():
                await self.check(request.tables)
            case catalog_pb2.TableSelection():
                await self._check_new([request.url], request.owner_proof)
            case catalog_pb2.RegisterPartitionsRequest():
                await self._check_files(request)
            case tailer_pb2.ReachRequest():
                await self._check_known(request.sources)
            case tailer_pb2.ReleaseSourceRequest():
                await self._check_known(request.collection.sources)

    async def _check_new(self, urls: Sequence[str], proof: str) -> list[str]:
        """Returns the folders to which the sources must be confined; none for the owner's."""

        def check() -> list[str]:
            unproven = [url for url in urls if not is_proven(proof, url)]
            for url in unproven:
                self._allowed.check(url)
            return self._allowed.folders if unproven else []

        return await asyncio.to_thread(check) if urls else []

    async def _check_known(self, sources: Sequence[catalog_pb2.Source]) -> None:
        urls = {source.url for source in sources}

        def has_all(snapshot: Snapshot) -> bool:
            collections = snapshot.collections.values()
            return urls <= {source.url for one in collections for source in one.sources}

        await self._wait_for_catalog(has_all)

    async def _check_files(self, request: catalog_pb2.RegisterPartitionsRequest) -> None:
        """Anyone can pose as a tailer, and must not add other files to the owner's source."""

        def url_in(snapshot: Snapshot) -> str:
            collection = snapshot.collections.get(request.collection)
            sources = collection.sources if collection else ()
            return next((one.url for one in sources if one.name == request.source), "")

        url = url_in(await self._wait_for_catalog(lambda snapshot: bool(url_in(snapshot))))
        if is_file_url(url) and not await asyncio.to_thread(_means_files, url, request):
            raise forbidden(f"the URL of {request.source} does not match the files of the request")

    async def _wait_for_catalog(self, has_sources: Callable[[Snapshot], bool]) -> Snapshot:
        if not (self._follower and await self._follower.wait_until(has_sources, _CATALOG_WAIT_S)):
            raise invalid("the request names a source that is not in the catalog; add it first")
        return self._follower.snapshot


def _means_files(url: str, request: catalog_pb2.RegisterPartitionsRequest) -> bool:
    # Most nodes never need the tailer's modules.
    from tailer.sources.files.pattern import Pattern, path_of

    path = path_of(FileUrl.parse(url).pattern)
    patterns = Pattern(path, is_folder=True), Pattern(path, is_folder=False)
    if request.table_folder:
        folder = f"{path_of(request.table_folder)}/"
        is_meant = any(one.folder in (folder, f"{folder}data/") for one in patterns)
        return is_meant and "?" not in request.table_folder
    names = (*request.files.names, *(entry.name for entry in request.found))
    return all(name == path or any(one.means(name) for one in patterns) for name in names)


class _Checked:
    def __init__(self, service: object, guard: SourceGuard) -> None:
        self._service = service
        self._guard = guard

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._service, name)
        if name not in _METHODS:
            return method

        async def call(request: object, timeout_s: float | None = None) -> Any:
            await self._guard.check(request)
            return await method(request, timeout_s=timeout_s)

        return call
