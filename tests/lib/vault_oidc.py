"""The two requests of `vault login -method=oidc`, to the Vault API at a port."""
import urllib.parse

from lib.vault_servers import Client
from lib.web import curl

REDIRECT = "http://localhost:8250/oidc/callback"


def begin(port, mount="oidc"):
    """Returns the parameters that the browser brings back from the issuer."""
    url = Client(port).write("auth/%s/oidc/auth_url" % mount, role="", redirect_uri=REDIRECT,
                             client_nonce="mine")["auth_url"]
    address, _, query = curl(url).headers["location"].partition("?")
    assert address == REDIRECT
    return dict(urllib.parse.parse_qsl(query), client_nonce="mine", id_token="")


def finish(port, back, mount="oidc"):
    return Client(port).ask(
        "GET", "auth/%s/oidc/callback?%s" % (mount, urllib.parse.urlencode(back)))
