"""Has each page of a listing of references stand on the generation of its first, at any replica and whatever was written since.

A token names the repository too, since its name may be another's by the next page. One that does not, as older programs and sidecars
give, goes on only while nothing is written.
"""

from __future__ import annotations

from dataclasses import replace

from meshnode.base.errors import Fenced, ReplicaBehind
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.formats import LASTING_LISTINGS
from meshnode.git.replica.earlier_refs import EarlierRefs
from meshnode.ports import Membership, ReadView
from meshnode.rpc.pipeline.page_token import PageToken, format_page_token, parse_page_token


@dataclass(frozen=True, kw_only=True)
class RefCursors:
    """Gives and takes the page tokens of RefService."""

    membership: Membership
    earlier: EarlierRefs | None
    """None where repositories have no rounds."""

    def token_after(self, view: ReadView, last: str) -> str:
        """The token of the next page; `last` has no colon."""
        if self.earlier is not None and self.membership.settings().allows(LASTING_LISTINGS):
            self.earlier.keep(view.key, view.snapshot)
            last = f"{view.key.repository}:{last}"
        return format_page_token(PageToken(view.generation, last))

    async def resume(self, view: ReadView, page_token: str) -> tuple[ReadView, str | None]:
        """What a page stands on, and the `last` of its token: None for a first page.

        Raises:
            InvalidRequest. Fenced: list from the start. ReplicaBehind: another replica gave the token.
        """
        token = parse_page_token(page_token)
        if token is None:
            return view, None
        repository, _, last = token.last.rpartition(":")
        facts = {"generation": view.generation, "page_generation": token.generation}
        if repository and repository != view.key.repository:
            raise Fenced("the name is another repository's than at the first page; list from the start", **facts)
        if token.generation == view.generation:
            return view, last
        if repository and self.earlier is not None:
            if view.generation < token.generation:
                raise ReplicaBehind("this replica is behind the one that gave the page token", **facts)
            if snapshot := await self.earlier.find(view.key, view.snapshot, token.generation):
                return replace(view, snapshot=snapshot), last
        raise Fenced("the repository was written to between two pages; list from the start", **facts)
