"""Uses the package that openapi-python-client has generated: generated_client.py FOLDER URL"""
import sys

sys.path.insert(0, sys.argv[1])
from confman_client import Client
from confman_client.api.configs import get_config, list_configs, put_config
from confman_client.models import Config, ConfigInput, Problem

client = Client(base_url=sys.argv[2], httpx_args=dict(trust_env=False))
for key in ("mine/a", "mine/b"):
    written = put_config.sync(key, client=client, environment="prod",
                              body=ConfigInput(value={"seconds": 30}))
    assert isinstance(written, Config) and written.version == 1, written

read = get_config.sync_detailed("mine/a", client=client, environment="prod")
assert (read.parsed.key, read.parsed.value) == ("mine/a", {"seconds": 30}), read
assert read.headers["x-request-id"]

stale = put_config.sync("mine/a", client=client, environment="prod", if_match='"7"',
                        body=ConfigInput(value=1))
assert isinstance(stale, Problem) and (stale.code, stale.version) == ("precondition", 1), stale

query = dict(client=client, environment="prod", prefix="mine/", page_size=1)
first = list_configs.sync(**query)
second = list_configs.sync(**query, page_token=first.next_page_token)
assert [config.key for config in first.items + second.items] == ["mine/a", "mine/b"]
assert not second.next_page_token
