"""The cheapest real server: a registry, a messages node, a facade and one logging node on the embedded engine."""

from scripts.launcher.free_ports import write_config
from tests.support.clusters import up_until_killed
from tests.support.forking import ForkedCluster


def running_host(folder, more=""):
    """A context manager for a `Cluster` with an empty log in `folder`; `more` is appended to its config.toml."""
    write_config(folder / "config.toml", nodes=1, more=f'[storage]\nengine = "embedded"\n{more}')
    return up_until_killed(ForkedCluster(folder / "config.toml"))
