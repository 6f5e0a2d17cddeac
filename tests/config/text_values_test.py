"""Text that other tools would read in another way is refused or named."""
import pathlib
import subprocess

from lib.command import CommandTest


class TextValuesTest(CommandTest):
    def test_a_value_that_looks_like_a_file_is_refused(self):
        pathlib.Path(self.node.folder, "cert").write_text("contents")
        for value in "@cert", "@missing.json", "@./missing", "@/etc/missing":
            for words in ("config", "set"), ("put",):
                self.assertIn("--file", self.attempt(*words, "k", value, status=2).stderr)
        for words, text, stored in ((["@daily"], "", "@daily"), (["-"], "@cert", "@cert"),
                                    (["-", "--file", "cert"], "", "contents")):
            self.cli("config", "set", "k", *words, text=text)
            self.assertEqual(self.node.rest.get("config/k")["value"], stored)

    def test_variables_that_dotenv_libraries_misread_are_named(self):
        portable = dict(A="it's", B='say "hi"\n$5 `x`', C="a\\b #c")
        others = dict(D="it's $5", E="C:\\", F="\\\\host", G="a\rb")
        for name, value in (portable | others).items():
            self.node.rest.set_config(name, value)
        for command in ("config", "document"), ("export",):
            said = self.attempt(*command, "--format", "env", status=0).stderr
            self.assertEqual([line[-1] for line in said.splitlines()], list(others))
        script = self.node.rest.ask("GET", "document?format=env").body + b"env -0"
        shown = subprocess.run(["sh", "-a"], input=script, capture_output=True, check=True).stdout
        for name, value in (portable | others).items():
            self.assertIn(f"{name}={value}".encode(), shown.split(b"\0"))
