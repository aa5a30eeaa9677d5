"""Finds the name of a website in the path of a log that its framework writes.

A framework gives its log the same name in every site, such as `storage/logs/laravel.log`. With a service derived from
that name, all sites would be one service, so the collector and Sources use the site's name instead. The light client
cannot import this module, so `make docs` writes its copy.
"""

import re
from typing import NamedTuple

# The paths of these logs, below the folder of a site
_FRAMEWORK_LOG = (
    r"storage/logs/[^/]+"  # Laravel
    r"|var/logs?/(?:prod|dev|test|staging|stage|\*)(?:[-_.][^/]*)?"  # Symfony names the log after its environment.
    r"|(?:wp-content|web/app)/(?:debug\.log[^/]*|uploads/wc-logs/[^/]+)"  # WordPress, Bedrock and WooCommerce
    r"|(?:writable|application)/logs/log-[^/]+"  # CodeIgniter
    r"|runtime/logs/[^/]+|(?:protected/)?runtime/application\.log[^/]*"  # Yii
    r"|tmp/logs/(?:error|debug)\.log[^/]*"  # CakePHP 2
    r"|shared/log/[^/]+|log/(?:staging|development|sidekiq)\.log[^/]*"  # Capistrano and Rails
)
# The folders that hold sites, those that deployment tools and hosting panels create, and the numbers of releases
_NAMELESS_FOLDER = (
    r"(?i)var|www|srv|opt|home|root|usr|local|share|lib|nginx|vhosts|sites|domains|apps?|src|code|web|html|htdocs"
    r"|httpdocs|public|public_html|current|shared|releases?|laravel|symfony|wordpress|(?:[-_.\d*?]|\[0-9\])+"
)
# Many sites have a folder with such a name, so it names a service only together with the folder above it.
_PART_OF_SITE = r"(?i)api|admin|console|backend|frontend|server|site|staging|stage|production|prod|dev|test"


class Site(NamedTuple):
    """A website. `depth` is the number of leading folders of a log's path that determine its `name`."""

    name: str
    depth: int


def site_of(path: str) -> Site | None:
    """Return the site of a framework's log, such as `shop` for /var/www/shop/current/storage/logs/laravel.log.

    The path may be a glob pattern. Return None for other logs, and if no folder has a name, as in /var/www/html. The
    site's `depth` is the position of the last folder in its name, which is 3 for `shop` above.
    """
    match = re.fullmatch(rf"/(.+?)/(?:{_FRAMEWORK_LOG})", path)
    if not match or path.startswith("/var/log/"):
        return None

    # Take the last folder that has a real name, unlike `www` or `current`.
    folders = enumerate(match[1].split("/"), 1)
    named = [Site(folder, depth) for depth, folder in folders if not re.fullmatch(_NAMELESS_FOLDER, folder)]
    if not named:
        return None
    innermost = named.pop()

    # A generic name such as `api` needs the folder above it: /srv/shop/api gives `shop-api`.
    name_parts = [innermost.name]
    while named and re.fullmatch(_PART_OF_SITE, name_parts[0]):
        name_parts.insert(0, named.pop().name)
    return Site("-".join(name_parts), innermost.depth)


def named_folders(path: str) -> tuple[str, ...]:
    """Return the folders of a log's path that may say whose log it is, such as `shop` for /srv/shop/current/log/a.log.

    The logs of one program have the same result. A package owns its whole folder in /var/log.
    """
    folder, _, file = re.sub(r"/releases/[^/]+/", "/", path).rpartition("/")
    nameless = rf"{_NAMELESS_FOLDER}|logs?|tmp|runtime|storage|archive|old|(?=.*\d)[\da-f-]{{7,}}|"
    if package := re.search("/var/log/([^/]+)/", path):
        if package[1] == "nginx" or not re.fullmatch(nameless, package[1]):
            return (package[1],)
        if folder.endswith(package[0][:-1]):  # In a folder such as /var/log/apps, each file is a program's.
            return (re.split(r"\.|[-_]\d|[-_](?:access|err|out)", file)[0],)
    return tuple(name for name in folder.split("/") if not re.fullmatch(nameless, name))
