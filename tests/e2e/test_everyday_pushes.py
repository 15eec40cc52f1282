"""What agents and builds do with stock git all day is checked in memory, and may share a round.

A push that git has to check takes ten times as long, and every other writer of its repository waits for it.
"""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.e2e.cluster import git, list_refs
from tests.e2e.raw import send

PRELUDE = """
export GIT_AUTHOR_NAME=Ada GIT_AUTHOR_EMAIL=ada@example.org GIT_COMMITTER_NAME=Ada GIT_COMMITTER_EMAIL=ada@example.org
edit() { for file; do mkdir -p "$(dirname "$file")"; seq 40 >> "$file"; echo "$file" >> "$file"; done; git add -A; git commit -qm "$*"; }
"""
PROJECT = "edit .gitignore .git-blame-ignore-revs src/a src/b docs/deep/c; edit src/a; edit docs/deep/c"
ELSEWHERE = "(cd ../work; git pull -q origin main; edit src/b; git push -q origin main)"
STEPS = {
    "a new branch": "git switch -qc task; edit src/a; git push -u origin task",
    "one more commit": "edit src/a new/file; git push",
    "several, with options": "edit src/a; edit src/a; edit more; git push --atomic -o ci.skip",
    "an empty commit": "git commit -q --allow-empty -m again; git push",
    "another message": "git commit -q --allow-empty --amend -m better; git push --force-with-lease",
    "a file is edited": "edit docs/deep/c; git push",
    "and its commit amended": "echo more >> src/a; git commit -qa --amend -m amended; git push --force-with-lease",
    "a revert": "git revert --no-edit HEAD; git push",
    "a moved file": "git mv docs/deep/c src/c; git commit -qm moved; git push",
    "a moved directory": "git mv new src/newer; git commit -qm moved; git push",
    "a link, a mode, attributes": "ln -s src/a link; chmod +x more; echo '*.c text' > .gitattributes; edit src/a; git push",
    "a picture": "head -c 500000 /dev/urandom > shot.png; edit src/a; git push",
    "a submodule's commit": "git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),lib; mkdir lib; git commit -qm lib; git push",
    "a message in Latin-1": "git -c i18n.commitEncoding=latin1 commit -q --allow-empty -m $'caf\\xe9'; git push",
    "a rebase": f"{ELSEWHERE}; git pull -q --rebase origin main; git push --force-with-lease",
    "a merge of the default branch": f"{ELSEWHERE}; git pull -q --no-rebase --no-edit origin main; git push",
    "a squash": "git reset -q --soft origin/main; git commit -qm all; git push --force-with-lease",
    "a step back": "edit src/a; git push -q; git reset -q --hard HEAD~; git push --force-with-lease",
    "a tag with its commit": "edit src/a; git tag -am one v1.0; git push --follow-tags",
    "a note": "git notes add -m built; git push origin refs/notes/commits",
    "a branch at an older commit": "git push origin origin/main~1:refs/heads/old",
    "a merge into the default branch": "git switch -q main; git pull -q; git merge -q --no-ff -m done task; git push",
    "the end of the branch": "git push origin :task",
}


def shared_writes(cluster) -> int:
    pages = [send(cluster.http_port(node), "GET", "/metrics").body for node in cluster.numbers]
    return sum(int(re.search(rb"\nmeshnode_round_writes_sum (\d+)", page)[1]) for page in pages)


def run(script: str, cwd) -> None:
    done = subprocess.run(["bash", "-ec", PRELUDE + script], cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("clone", ["--no-tags", "--depth=1", "--filter=blob:none"])
def test_none_of_them_needs_git_at_the_node(cluster, name, work, clone):
    url, here = cluster.url(1, name), work.with_name("clone")
    run(f"{PROJECT}; git remote add origin {url}; git push -q origin main", work)
    git("clone", "--quiet", clone, "--no-single-branch", url, str(here))
    by_git = []
    for step, script in STEPS.items():
        before = shared_writes(cluster)
        run(script, here)
        if shared_writes(cluster) - before != script.count("git push"):
            by_git.append(step)
    assert not by_git, ", ".join(by_git)
    assert list_refs(url)["refs/heads/main"] == git("rev-parse", "HEAD", cwd=here).stdout.strip()
    cluster.wait_consistent(name)
    for node in cluster.numbers:
        git("clone", "--quiet", "--mirror", cluster.url(node, name), str(work.with_name(f"all-{node}")))
        git("fsck", "--full", "--strict", cwd=work.with_name(f"all-{node}"))
