"""Creates repositories of what Git servers elsewhere have: looked at first, then fetched and written in one round."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass

from meshnode.base.ids import RefName, RepositoryName
from meshnode.engine.write.imports import ApiImports
from meshnode.ports import ImportSource, Remotes, WriteResult


@dataclass(frozen=True, kw_only=True)
class UrlImports:
    """Imports with this node as coordinator, which is the one that goes to the URL."""

    imports: ApiImports
    remotes: Remotes

    def check_may_lead(self) -> None:
        """Check that this node can create repositories. Raises ReplicaBehind."""
        self.imports.writes.places.draw()

    async def run(
        self,
        name: RepositoryName,
        url: str,
        *,
        default_branch: RefName | None,
        request_key: str,
        actor: str,
        on_bytes: Callable[[int], None],
        is_mirror: bool = False,
    ) -> tuple[WriteResult, tuple[str, ...]]:
        """Create a repository, which then follows the URL where it `is_mirror`; what was written, and what the source has that it has not, in words.

        Raises as `Remotes.look` and `Imports.create_from`.
        """

        async def work() -> tuple[WriteResult, tuple[str, ...]]:
            remote = await self.remotes.look(url)
            async with AsyncExitStack() as stack:
                pack = None
                if remote.references:
                    fetched = aclosing(self.remotes.fetch(remote, set(remote.references.values()), ()))
                    pack = await stack.enter_async_context(
                        aclosing(_counted(await stack.enter_async_context(fetched), on_bytes))
                    )
                source = ImportSource(
                    object_format=remote.object_format,
                    references=remote.references,
                    default_branch=remote.default_branch,
                    pack=pack,
                    left_out=remote.left_out,
                )
                result = await self.imports.create_from(
                    name,
                    source,
                    default_branch=default_branch,
                    request_key=request_key,
                    actor=actor,
                    mirror_of=url if is_mirror else "",
                )
            return result, source.left_out

        return await self.imports.run(work())


async def _counted(chunks: AsyncIterator[bytes], on_bytes: Callable[[int], None]) -> AsyncGenerator[bytes, None]:
    async for chunk in chunks:
        on_bytes(len(chunk))
        yield chunk
