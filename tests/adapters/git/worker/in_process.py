"""What workers say, without a process: for tests that ask thousands of questions."""

from __future__ import annotations

import json
from pathlib import Path

from meshnode.git.worker.main import answer
from meshnode.git.worker.stores import ObjectStores


class InProcess:
    """Answers as `WorkerPool` does."""

    def __init__(self) -> None:
        self._stores = ObjectStores()

    async def ask(self, repository: Path, what: str, *given, **_):
        question = {"objects": str(repository / "objects"), "birth": [1], "what": what, "given": given}
        return json.loads(json.dumps(answer(self._stores, json.loads(json.dumps(question)))))
