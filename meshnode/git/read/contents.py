"""Archives, bundles, searches and counts of a replica, by git.

A bundle is git's own header over a pack that git makes: `git bundle create` would read the references of the moment
from files, and an answer must stand on one snapshot.

Source: git-archive(1), git-grep(1), git-ls-tree(1), git-count-objects(1), gitformat-bundle(5).
"""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Collection, Sequence
from contextlib import aclosing
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId, RefName
from meshnode.base.paths import TreePath
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.files import on_disk
from meshnode.git.process.failure import blaming_expression
from meshnode.git.process.queries import FROM_OBJECTS_ALONE, Queries
from meshnode.git.read.bundled_objects import BundledObjects
from meshnode.git.read.grep_output import GrepOutput
from meshnode.git.read.letters import locale_for
from meshnode.git.read.lone_pack import open_lone_pack, read_pack
from meshnode.ports import ArchiveFormat, ContentMatch, ContentSearch, ObjectCounts, TreeFile

ARCHIVE_MS: Final = 3_600_000
SEARCH_MS: Final = 60_000
"""A search is for somebody who waits."""
LIST_MS: Final = 60_000
_NO_MATCH: Final = 1


class GitContents:
    """Questions about whole trees and replicas. Every method may raise Corrupt, Overloaded and DeadlineExceeded."""

    def __init__(self, queries: Queries) -> None:
        self._queries = queries
        self.bundled: Final = BundledObjects(queries)

    async def archive(
        self, key: ReplicaKey, treeish: ObjectId, archive_format: ArchiveFormat, prefix: str, paths: Sequence[TreePath]
    ) -> AsyncGenerator[bytes, None]:
        """The archive's bytes. `paths` exist in the tree; none: all of it. `prefix` was checked by the caller."""
        chunks = self._queries.stream(
            key,
            ["archive", f"--format={archive_format.value}", f"--prefix={prefix}", treeish, "--", *_literal(paths)],
            what="make an archive",
            deadline_ms=ARCHIVE_MS,
            is_bulk=True,
        )
        async with aclosing(chunks):
            async for chunk in chunks:
                yield chunk

    async def bundle(
        self,
        key: ReplicaKey,
        references: Sequence[tuple[RefName, ObjectId]],
        known: Collection[ObjectId],
        object_format: str,
        *,
        needed: Collection[ObjectId] | None = None,
        is_everything: bool = False,
        is_checked: bool = True,
        niceness: int = 0,
    ) -> AsyncGenerator[bytes, None]:
        """A bundle of `references`, which exist, without what is reachable from `known`, which exist too.

        With `is_everything` it may have objects that `references` do not lead to: then it is made quickly where the replica has one pack.
        It names `needed` as what its reader must have; None: all that are known. Stock git takes nothing but commits there.
        Unless it `is_checked` it may have rotten objects: that is for a reader who indexes it at once.
        """
        needed = known if needed is None else needed
        yield await in_background(len(references), bundle_header, references, needed, object_format)
        pack = await on_disk(open_lone_pack, self._queries.path(key)) if is_everything and not known else None
        if pack is not None:
            async with aclosing(read_pack(pack, object_format)) as whole:
                async for chunk in whole:
                    yield chunk
            return
        wanted = await in_background(len(references), _wanted, references, known)
        if is_checked:
            await self.bundled.check(key, wanted, object_format, is_part=bool(known), niceness=niceness)
        chunks = self._queries.stream(
            key,
            ["pack-objects", "--revs", "--thin", "--stdout", "--delta-base-offset", "-q"],
            what="make a bundle",
            deadline_ms=ARCHIVE_MS,
            is_bulk=True,
            stdin=wanted,
            config=FROM_OBJECTS_ALONE,
            niceness=niceness,
        )
        async with aclosing(chunks):
            async for chunk in chunks:
                yield chunk

    async def search(
        self, key: ReplicaKey, tree: ObjectId, search: ContentSearch
    ) -> AsyncGenerator[ContentMatch, None]:
        """Matching lines and their context, in order of paths and lines.

        Raises:
            InvalidRequest: the expression is none.
        """
        args = ["grep", "-z", "-I", "--full-name", "--line-number", "--column", "--no-color"]
        args += ["--extended-regexp" if search.is_regex else "--fixed-strings"]
        args += ["--ignore-case"] * search.ignore_case + ["--word-regexp"] * search.whole_word
        if search.context_lines:
            args.append(f"--context={search.context_lines}")
        if search.limit_per_file:
            args.append(f"--max-count={search.limit_per_file}")
        args += ["-e", os.fsdecode(search.pattern), tree, "--", *_literal(search.paths)]
        chunks = self._queries.stream(
            key,
            args,
            what="search",
            deadline_ms=SEARCH_MS,
            expected=(0, _NO_MATCH),
            config=("grep.threads=1",),
            environment=locale_for([search.pattern], ignore_case=search.ignore_case, is_expression=search.is_regex),
        )
        output = GrepOutput(tree)
        with blaming_expression(has_one=search.is_regex):
            async with aclosing(chunks):
                async for chunk in chunks:
                    for match in output.feed(chunk):
                        yield match
        output.end()

    async def files(self, key: ReplicaKey, tree: ObjectId) -> AsyncGenerator[TreeFile, None]:
        """Every file below a tree, in git's order."""
        records = self._queries.records(
            key, ["ls-tree", "-r", "-l", "-z", "--full-tree", tree], what="list a tree", deadline_ms=LIST_MS
        )
        async with aclosing(records):
            async for record in records:
                facts, _, path = record.partition(b"\t")
                mode, kind, oid, size = facts.split()
                if size == b"BAD":
                    raise Corrupt("a file's object is missing", oid=oid.decode())
                if kind == b"blob":
                    yield TreeFile(path, ObjectId(oid.decode()), int(size), mode == b"120000")

    async def count_objects(self, key: ReplicaKey) -> ObjectCounts:
        """What lies on disk, as `git count-objects` counts it; sizes in bytes."""
        done = await self._queries.run(key, ["count-objects", "-v"], what="count objects", deadline_ms=LIST_MS)
        counts = dict(line.split(": ", 1) for line in done.stdout.decode().splitlines() if ": " in line)
        try:
            return ObjectCounts(
                loose=int(counts["count"]),
                packed=int(counts["in-pack"]),
                packs=int(counts["packs"]),
                loose_bytes=1024 * int(counts["size"]),
                pack_bytes=1024 * int(counts["size-pack"]),
            )
        except (KeyError, ValueError) as error:
            raise Corrupt("git counted something else", complaint=done.stderr.decode(errors="replace")[:200]) from error


def _literal(paths: Sequence[TreePath]) -> list[str]:
    return [f":(top,literal){os.fsdecode(path)}" for path in paths]


def bundle_header(
    references: Sequence[tuple[RefName, ObjectId]], needed: Collection[ObjectId], object_format: str
) -> bytes:
    """What stands before the pack in a bundle."""
    lines = ["# v3 git bundle\n@object-format=sha256\n" if object_format == "sha256" else "# v2 git bundle\n"]
    lines += [f"-{oid} \n" for oid in needed]
    lines += [f"{oid} {name}\n" for name, oid in references]
    return "".join([*lines, "\n"]).encode()


def _wanted(references: Sequence[tuple[RefName, ObjectId]], known: Collection[ObjectId]) -> bytes:
    return "".join([f"{oid}\n" for _, oid in references] + [f"^{oid}\n" for oid in known]).encode()
