"""Light clients that push small commits in a closed loop, each to a branch of its own.

The packs are made before the time runs, and sent over connections that stay open: a client costs a fraction of what a push does.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from tests.bench.closed_loop import get, post, send_all
from tests.chaos.packs import Delta, GitObject, make_commit, make_file, make_pack, make_tree
from tests.e2e.raw import ZERO, pkt

FILE_BYTES: Final = 2_000
LOG_BYTES: Final = 200_000
PICTURE_BYTES: Final = 200_000
LINE_BYTES: Final = 60
DIRECTORIES: Final = 10
FILES: Final = 10
CHANGED_MAX: Final = 10
STILL_DIRECTORIES: Final = 100
STILL_FILES: Final = 400
"""What nobody edits of a wide tree: directories beside the others, and the files in each."""
AMENDING: Final = 0.2
BRANCHING: Final = 0.1
"""The parts of varied pushes that amend their last commit, and that make or delete a branch."""
TYPE: Final = "application/x-git-receive-pack-request"

_Files = dict[str, dict[str, GitObject]]


@dataclass
class _Writer:
    """One client: its files, and the requests that it is about to send."""

    path: str
    branch: str
    chance: Random
    files: _Files
    tip: str
    is_thin: bool
    is_varied: bool = False
    shallow: str = ""
    """Where the history of its clone ends; such a one edits the log too."""
    still: dict[str, GitObject] = field(default_factory=dict)
    """Directories that it never edits."""
    has_pictures: bool = False
    requests: list[bytes] = field(default_factory=list)
    _parent: tuple[str, _Files] | None = None
    """The commit before the tip, and its files."""
    _side: str = ZERO
    """Where its second branch is."""

    def prepare(self, pushes: int) -> None:
        """Commit one after the other, each with a few files changed."""
        for _ in range(pushes):
            draw = self.chance.random() if self.is_varied else 1
            if self.is_varied:
                self.requests.append(get(f"/{self.path}.git/info/refs?service=git-receive-pack"))
            if draw < BRANCHING:
                old, self._side = self._side, self.tip if self._side == ZERO else ZERO
                self.requests.append(_request(self.path, f"{self.branch}-side/task", old, self._side, []))
            else:
                self._commit(is_amended=draw < BRANCHING + AMENDING)

    def _commit(self, *, is_amended: bool) -> None:
        parent, files = self._parent = (is_amended and self._parent) or (self.tip, self.files)
        self.files = {directory: dict(inside) for directory, inside in files.items()}
        before = self._objects()
        for _ in range(self.chance.randint(1, CHANGED_MAX)):
            inside, name = self.chance.choice(list(self.files.values())), f"f{self.chance.randrange(FILES)}"
            inside[name] = _edited(inside[name], self.chance) if self.is_thin else make_text(self.chance)
        if self.shallow:
            self.files["d0"]["log"] = _edited(self.files["d0"]["log"], self.chance)
        if self.has_pictures:
            self.files["d0"]["picture"] = make_file(self.chance.randbytes(PICTURE_BYTES))
        after = self._objects()
        commit = make_commit(parent, f"{self.branch} {self.chance.random()}", after[""])
        changed = [
            Delta(before[path], one) if self.is_thin else one for path, one in after.items() if one != before.get(path)
        ]
        self.requests.append(
            _request(self.path, self.branch, self.tip, commit.oid, [*changed, commit], shallow=self.shallow)
        )
        self.tip = commit.oid

    def _objects(self) -> dict[str, GitObject]:
        """Files, directories and the root, by path."""
        trees = {directory: make_tree(inside) for directory, inside in self.files.items()}
        files = {f"{directory}/{name}": one for directory, inside in self.files.items() for name, one in inside.items()}
        return {**files, **trees, "": make_tree(trees | self.still)}


class TimedPushes:
    """What became of the pushes to one server."""

    def __init__(self) -> None:
        self._seconds: list[float] = []
        self._rates: list[float] = []
        self.sent = 0
        self.failures: list[Exception] = []

    def _send(self, clients: Sequence[tuple[Sequence[int], Sequence[bytes]]]) -> float:
        """As `send_all`, with `sent` pushes among the requests; seconds a push."""
        began = time.perf_counter()
        send_all(clients, self._note)
        took = time.perf_counter() - began
        self._rates.append(self.sent / took)
        return took / self.sent

    def told(self) -> str:
        """Pushes a second, and how long one takes its writer."""
        cuts = statistics.quantiles(self._seconds, n=100)
        rate = statistics.median(self._rates)
        return f"{rate:.0f} a second, p50 {1000 * cuts[49]:.0f} ms, p99 {1000 * cuts[98]:.0f} ms, {len(self.failures)} failed"

    def _note(self, answer: bytes | OSError, seconds: float) -> None:
        if isinstance(answer, bytes) and answer.startswith(b"001f# service="):
            return
        self._seconds.append(seconds)
        if isinstance(answer, OSError):
            self.failures.append(answer)
        elif b"ok refs/heads/" not in answer:  # stock git refuses some while it tidies up by itself
            self.failures.append(RuntimeError(f"a push was refused: {answer[:300]!r}"))


class PushLoad(TimedPushes):
    """The writers of one server."""

    def __init__(
        self,
        slugs: Sequence[str],
        writers: int,
        *,
        is_roaming: bool = False,
        is_thin: bool = False,
        is_varied: bool = False,
        is_lifelike: bool = False,
        is_wide: bool = False,
        has_pictures: bool = False,
    ) -> None:
        """The writers are spread evenly over the repositories. Each keeps to one node, unless it `is_roaming`, as behind a proxy.

        `is_thin`: they edit a line of each file and send deltas, as stock git does; else they write files anew.
        `is_varied`: they ask for the references first, as stock git does, and now and then amend, or make or delete a branch.
        `is_lifelike`: their clones are shallow, each commit edits a long file too, and a name beside it begins with ".git".
        `is_wide`: most of the repository is directories that nobody edits, as in a real project.
        `has_pictures`: each commit brings a file that does not deflate; not with `is_thin`.
        """
        super().__init__()
        self._has_pictures = has_pictures
        self._is_wide = is_wide
        self._is_lifelike = is_lifelike
        self._is_varied = is_varied
        self._is_thin = is_thin
        self._is_roaming = is_roaming
        self._slugs = slugs
        self._writers: list[_Writer] = []
        self._count = writers

    def begin(self, ports: Sequence[int]) -> None:
        """Give empty repositories a first commit, and a branch for each writer."""
        chance = Random(5)
        files = {
            f"d{directory}": {f"f{name}": make_text(chance) for name in range(FILES)}
            for directory in range(DIRECTORIES)
        }
        if self._is_lifelike:
            files["d0"] |= {"log": make_text(chance, LOG_BYTES), ".git-blame-ignore-revs": make_text(chance)}
        trees = {directory: make_tree(inside) for directory, inside in files.items()}
        still, inside_still = _still_directories(STILL_DIRECTORIES * self._is_wide)
        root = make_commit(None, "first", make_tree(trees | still))
        objects = [
            *(one for inside in files.values() for one in inside.values()),
            *trees.values(),
            make_tree(trees | still),
            root,
        ]
        for number, slug in enumerate(self._slugs):
            names = ["refs/heads/main"]
            names += [f"refs/heads/w{one}" for one in range(self._count) if number == one % len(self._slugs)]
            requests = [_request(slug, names[0], ZERO, root.oid, [*objects, *inside_still])]
            requests += [_request(slug, name, ZERO, root.oid, objects) for name in names[1:]]
            send_all([(ports[:1], requests)], self._note)
        assert not self.failures, self.failures[0]
        self._seconds.clear()
        for number in range(self._count):
            slug = self._slugs[number % len(self._slugs)]
            own = {directory: dict(inside) for directory, inside in files.items()}
            manners = (self._is_thin, self._is_varied, root.oid * self._is_lifelike, still, self._has_pictures)
            self._writers.append(_Writer(slug, f"refs/heads/w{number}", Random(number), own, root.oid, *manners))

    def prepare(self, pushes: int) -> None:
        """Have every writer make its next requests."""
        for writer in self._writers:
            writer.prepare(pushes)
        self.sent = pushes * len(self._writers)

    def run(self, ports: Sequence[int], *, at_once: int = 0) -> float:
        """Send all that is prepared, each writer one after the other; seconds a push. `at_once`: the others wait for their turn."""
        count = len(ports) if self._is_roaming else 1
        at_once = at_once or len(self._writers)
        clients = [
            (
                [ports[(number + turn) % len(ports)] for turn in range(count)],
                [request for writer in self._writers[number::at_once] for request in writer.requests],
            )
            for number in range(at_once)
        ]
        for writer in self._writers:
            writer.requests.clear()
        return self._send(clients)

    def tips(self) -> list[tuple[str, str, str]]:
        """Repository, branch and last prepared commit of each writer."""
        return [(writer.path, writer.branch, writer.tip) for writer in self._writers]


def _still_directories(count: int) -> tuple[dict[str, GitObject], list[GitObject]]:
    """Directories by their names, and all of their objects."""
    files = {
        f"s{one}": {f"f{name}": make_file(b"%d %d" % (one, name)) for name in range(STILL_FILES)}
        for one in range(count)
    }
    trees = {name: make_tree(inside) for name, inside in files.items()}
    return trees, [*trees.values(), *(one for inside in files.values() for one in inside.values())]


def _request(
    slug: str, branch: str, old: str, new: str, objects: Sequence[GitObject | Delta], *, shallow: str = ""
) -> bytes:
    return push_request(slug, branch, old, new, b"" if new == ZERO else make_pack(objects), shallow=shallow)


def push_request(slug: str, branch: str, old: str, new: str, pack: bytes, *, shallow: str = "") -> bytes:
    """The whole request of a push that changes one reference."""
    body = pkt(f"shallow {shallow}") if shallow else b""
    body += pkt(f"{old} {new} {branch}\0 report-status object-format=sha1") + b"0000"
    return post(f"/{slug}.git/git-receive-pack", TYPE, body + pack)


def make_text(chance: Random, size_bytes: int = FILE_BYTES) -> GitObject:
    """Text that deflates to about a half."""
    words = (f"{chance.getrandbits(20):05x}" for _ in range(size_bytes // 6))
    return make_file(" ".join(words).encode())


def _edited(file: GitObject, chance: Random) -> GitObject:
    start = chance.randrange(len(file.body) - LINE_BYTES)
    return make_file(
        file.body[:start] + chance.randbytes(LINE_BYTES // 2).hex().encode() + file.body[start + LINE_BYTES :]
    )
