"""`confman run` renders only what has changed, and gets the same result as a new process."""
import os
import pathlib
import random
import subprocess

from lib.node import confman_bin, confman_only, wait_until
from lib.projects import ProjectTest

TEMPLATE = "{{config.t0}} {{config.t1}}\n{{#service.shop}}{{id}} {{port}}\n{{/service.shop}}"
DUMP = "(env | grep ^K | sort; cat f0 f1 page; echo end) >dump.new 2>&1; mv dump.new dump"


@confman_only
class Pieces(ProjectTest):
    def start(self, name, *words):
        folder = pathlib.Path(self.node.folder, name)
        folder.mkdir(exist_ok=True)
        (folder / "template").write_text(TEMPLATE)
        with open(folder / "log", "w") as log:
            process = subprocess.Popen(
                [confman_bin(), "run", "--template", "template=./page", "--file", "shop/f0=./f0",
                 "--file", "shop/f1=./f1", *words], cwd=folder, stderr=log,
                env=dict(os.environ, CONFMAN_ENDPOINT=self.node.endpoint,
                         CONFMAN_TOKEN=self.shop.tokens["dev"]))
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return process, folder

    def test_random_changes(self):
        rng, developer, app = random.Random(102), self.shop.rest["developer"], self.shop.rest["dev"]
        names, present, instances = ["f0", "f1", *("k%d" % i for i in range(12))], set(), []
        for name in "t0", "t1", "ld-preload":
            developer.set_config("shop/" + name, "first", "dev")
        _, kept = self.start("kept", "--on-change", "exec:" + DUMP, "--", "sleep", "600")
        wait_until((kept / "page").exists, 60, "the start")
        for turn in range(4):
            for name in rng.choices(names, k=14):
                if name in present and rng.random() < 0.4:
                    developer.delete("config/shop/%s?environment=dev" % name)
                    present.remove(name)
                else:
                    developer.set_config("shop/" + name, "x" * rng.randrange(20), "dev")
                    present.add(name)
            if turn:
                app.post("deregister", dict(instance_id=instances.pop(rng.randrange(turn))))
            instances += [app.register("shop", host="127.0.0.1", port=rng.randrange(1, 9999))
                          for _ in range(3)]
            developer.set_config("shop/t%d" % (turn % 2), "turn %d" % turn, "dev")
            process, fresh = self.start("fresh%d" % turn, "--", "sh", "-c", DUMP)
            self.assertEqual(process.wait(60), 0, (fresh / "log").read_text())
            expected = (fresh / "dump").read_text()
            wait_until(lambda text=expected: (kept / "dump").exists()
                       and (kept / "dump").read_text() == text, 60, expected)
        # Each rendering of this config warns.
        self.assertEqual((kept / "log").read_text().count("shop/ld-preload is left out"), 1)
