"""Configs as code: a directory of one project, or root's directory of the whole cluster."""
import json
import shutil
from typing import NamedTuple

from model.excuses import Excuse
from model.rules import change, converted, differing, keep_type
from model.state import PROJECTS, existing, is_flag, same
from model.step import Step


class Directory(NamedTuple):
    files: dict
    exported: dict
    applied: frozenset
    is_new: bool = True     # What was applied before this export no longer counts for it.


def owned(m, project):
    return {key: value for key, value in m.values.items()
            if not is_flag(key[1]) and key[1].startswith(project + "/" if project else "")}


class ExportDirectory(Step):
    project: str

    @staticmethod
    def pick(d, api):
        return dict(project=d.area) if d.area in PROJECTS else dict(project="", who="root")

    def model(self, m):
        m.refuse(not m.may(self.who, "read", "prod", self.project + "/"), "permission")
        old = m.directories.get(self.project)
        m.directories[self.project] = Directory(owned(m, self.project), owned(m, self.project),
                                                old.applied if old else frozenset())

    def cli(self, c):
        shutil.rmtree(c.world.folder / "new", ignore_errors=True)
        return c.cli("export", dir="new", kinds="configs", project=self.project)

    def accepted(self, world, reply):
        folder = world.folder / ("git-" + self.project)
        shutil.rmtree(folder, ignore_errors=True)
        (world.folder / "new").rename(folder)


class ApplyDirectory(Step):
    """Edits the files, and applies them. The edits of a refused step are reverted."""
    project: str
    edits: dict
    prune: bool = False
    weight, previews = 3, True

    @staticmethod
    def pick(d, api):
        project = d.one(d.m.directories)
        d.area, edits = project or "misc", {}
        for _ in range(d.choice((0, 1, 1, 2))):
            env, key = d.env(), d.key()
            is_there = (env, key) in d.m.directories[project].files
            edits[env, key] = None if is_there and d.chance(0.6) else d.value(key)
        return dict(project=project, edits=edits, prune=d.chance(0.2),
                    who=d.who() if project else "root")

    def files(self, m):
        files = {**existing(m.directories, self.project).files, **self.edits}
        return {key: value for key, value in files.items() if value is not None}

    def model(self, m):
        files, directory = self.files(m), m.directories[self.project]
        m.refuse(not files, "an empty folder")
        if directory.is_new:
            directory = directory._replace(applied=frozenset(), is_new=False)
        writes = {key: None for key, value in owned(m, self.project).items()
                  if self.prune or key in directory.applied or
                  same(directory.exported.get(key), value)}
        for key, value in files.items():
            # A quoted number or boolean in a file names the type string.
            is_meant = converted(value, 0) is not None or converted(value, True) is not None
            writes[key] = value if is_meant else keep_type(m, self.who, *key, value)
        m.doubt(m.rollout and owned(m.with_rollout(), self.project) != owned(m, self.project),
                Excuse.DIRECTORY_IN_ROLLOUT)
        writes = differing(m, self.who, writes)
        m.doubt(any(key in m.aborted or value in (None, *m.history.get(key, ()))[:-1]
                    for key, value in writes.items()), Excuse.REPEATED_CHANGE)
        contested = {key for key, name in m.managed if name != self.project}
        m.doubt(contested & files.keys(), Excuse.OTHER_DIRECTORY)
        m.skip(contested & writes.keys() - files.keys(), Excuse.OTHER_DIRECTORY)
        m.managed |= {(key, self.project) for key in files}
        change(m, self.who, writes)
        may_write = {key for key in (*files, *directory.applied)
                     if m.may(self.who, "write", *key) or m.may(self.who, "publish", *key)}
        m.directories[self.project] = directory._replace(
            files=files, applied=directory.applied - may_write | files.keys() & may_write)

    def cli(self, c):
        folder, files = "git-" + self.project, self.files(c.world.m)
        shutil.rmtree(c.world.folder / folder / "configs", ignore_errors=True)
        for env in sorted({env for env, _ in files}):
            configs = {name: value for (e, name), value in files.items() if e == env}
            c.file(f"{folder}/configs/{env}.json",
                   json.dumps(dict(environment=env, configs=configs)))
        return c.cli("apply", folder, prune=self.prune)
