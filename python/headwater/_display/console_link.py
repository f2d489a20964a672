"""The link that `Broker.console` and `Cluster.console` return."""

from __future__ import annotations

import os
from html import escape
from urllib.parse import urlsplit


class ConsoleLink(str):
    """The URL that opens a web console, as a string. A notebook displays it as a link.

    Attributes:
        url: the base URL of the REST API and the metrics, without a slash at the end.
        token: the secret that a broker without a port needs in the header `Headwater-Token`, and that every console
            needs behind Jupyter's proxy. None with `secure=True`, where users log in.
    """

    url: str
    token: str | None

    def __new__(cls, link: str, url: str = "", token: str | None = None) -> ConsoleLink:
        self = super().__new__(cls, link)
        self.url = url
        self.token = token
        return self

    @property
    def proxy_path(self) -> str | None:
        """The path of the console on a Jupyter server with jupyter-server-proxy, for a browser on another machine.

        None with `secure=True`, because that proxy does not speak TLS.
        """
        address = urlsplit(self.url)
        if address.scheme != "http" or self.token is None:
            return None
        return f"{_jupyter_base().rstrip('/')}/proxy/{address.port}/#token={self.token}"

    @property
    def schema_registry_url(self) -> str:
        """The URL for the clients of a schema registry. If the server needs its token, that is the password."""
        return self.url.replace("://", f"://token:{self.token}@") if "#token=" in self else self.url

    def _repr_html_(self) -> str:
        links = [(str(self), f"at {self.url}")]
        if path := self.proxy_path:
            # On JupyterHub, the browser is usually on another machine, so the link through the proxy comes first.
            position = 0 if "JUPYTERHUB_SERVICE_PREFIX" in os.environ else 1
            links.insert(position, (path, "through Jupyter's proxy"))
        anchors = (f'<a href="{escape(to)}" target="_blank" rel="noopener">{escape(text)}</a>' for to, text in links)
        return f"<p>Open the Headwater console {' or '.join(anchors)}.</p>"


def _jupyter_base() -> str:
    """Returns the `base_url` of the Jupyter server that has started this kernel."""
    if prefix := os.environ.get("JUPYTERHUB_SERVICE_PREFIX"):
        return prefix
    try:
        from jupyter_server.serverapp import list_running_servers
    except ImportError:
        return "/"
    parent = os.environ.get("JPY_PARENT_PID")
    for server in list_running_servers():
        if str(server["pid"]) == parent:
            return str(server["base_url"])
    return "/"
