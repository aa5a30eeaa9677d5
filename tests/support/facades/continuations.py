"""Errors of several lines, as programs print them."""

TIME = "2025-11-04T08:00:00"
CODEIGNITER = "CRITICAL - 2025-11-04 08:00:00 --> "
ODOO = "2025-11-04 08:00:00,000 7 ERROR shop "
PHP = "[04-Nov-2025 08:00:00 UTC] "
APACHE = "[Tue Nov 04 08:00:00.000000 2025] [php:{}] [pid {}] [client 192.0.2.7:4022] "
RAILS = "F, [2025-11-04T08:00:00.000000 #7] FATAL -- : "
TAG = "[0b6e2f0c-5d1a-4c3e-9f47-8a2b1c9d7e60] "
WARNING = "PHP Warning:  Undefined variable $order in /srv/pay.php on line 2"
XDEBUG = ["PHP Stack trace:", "PHP   1. {main}() /srv/pay.php:0", "PHP   2. pay($cart = ['id' => 7]) /srv/pay.php:4"]
FRAMES = [f"{number:2} SYSTEMPATH/CodeIgniter.php({number}): App\\Cart->pay('a')" for number in range(1, 12)]


def rails(*calls, tag=TAG):
    """The lines of some calls of Rails' logger, each of which is a list of lines."""
    return [f"{'' if index else RAILS}{tag}{line}" for call in calls for index, line in enumerate(call)]


RUBY_FRAMES = ["app/models/cart.rb:3:in `pay'", "actionpack (5.2.8) lib/action_controller/metal.rb:191:in `dispatch'"]


RUBY_ERROR = (["  "], ["KeyError (key not found: :vat):"], ["  "], RUBY_FRAMES)


ERRORS = {
    "CodeIgniter 4.1": ("fatal", [f"{CODEIGNITER}no cart", "#0 /srv/system/CodeIgniter.php(9): pay()", "#1 {main}"]),
    "CodeIgniter 4.3": ("fatal", [f"{CODEIGNITER}no cart", "in APPPATH/Controllers/Cart.php on line 28.", *FRAMES]),
    "CodeIgniter 4.5 with a cause": (
        "fatal",
        [
            f"{CODEIGNITER}CodeIgniter\\Database\\Exceptions\\DatabaseException: ERROR:  duplicate key",
            "DETAIL:  Key (id)=(7) already exists.",
            "[Method: POST, Route: cart/pay]",
            "in SYSTEMPATH/Database/BaseConnection.php on line 647.",
            " 1 SYSTEMPATH/Database/BaseBuilder.php(2309): CodeIgniter\\Database\\BaseConnection->query('INSERT INTO a",
            "VALUES (7)', [...], false)",
            " 2 [internal function]: CodeIgniter\\Debug\\Exceptions->shutdownHandler()",
            f"{CODEIGNITER}[Caused by] ErrorException: pg_query(): Query failed",
            "in SYSTEMPATH/Database/Postgre/Connection.php on line 198.",
            *FRAMES,
        ],
    ),
    "a deprecation of CodeIgniter": (
        "warn",
        ["WARNING - 2025-11-04 08:00:00 --> [DEPRECATED] null in APPPATH/Cart.php on line 3.", *FRAMES],
    ),
    "Odoo's failed query": (
        "error",
        [
            f"{ODOO}odoo.sql_db: bad query: ",
            "            SELECT nme",
            "",
            "FROM cart",
            'ERROR: column "nme" does not exist',
            "LINE 2:             SELECT nme",
            "                           ^",
            'HINT:  Perhaps you meant to reference the column "cart.name".',
        ],
    ),
    "a failed query of Odoo 8": (
        "error",
        [
            f"{ODOO}openerp.sql_db: bad query: SELECT 1",
            "Traceback (most recent call last):",
            '  File "/opt/odoo/openerp/sql_db.py", line 247, in execute',
            "InternalError: current transaction is aborted",
        ],
    ),
    "Odoo's traceback": (
        "error",
        [
            f"{ODOO}odoo.http: Exception during request handling. ",
            "Traceback (most recent call last):",
            '  File "/opt/odoo/odoo/sql_db.py", line 321, in execute',
            "    res = self._obj.execute(query, params)",
            'psycopg2.errors.NotNullViolation: null value in column "name" violates not-null constraint',
            "DETAIL:  Failing row contains (7, null).",
            "",
            "",
            "The above exception was the direct cause of the following exception:",
            "",
            "Traceback (most recent call last):",
            '  File "/opt/odoo/odoo/tools/convert.py", line 7, in _tag_root',
            "    raise ParseError(msg) from err",
            "odoo.tools.convert.ParseError: while parsing /opt/addons/cart/views.xml:3",
            "Error while validating view near:",
            "",
            '<form string="Cart">',
            "View error context:",
            "{'file': '/opt/addons/cart/views.xml',",
            " 'line': 1}",
        ],
    ),
    "Rails 5": ("fatal", rails(*RUBY_ERROR)),
    "Rails 5 without tags": ("fatal", rails(*RUBY_ERROR, tag="")),
    "Rails 5 with two tags": ("fatal", rails(*RUBY_ERROR, tag=f"[shop] {TAG}")),
    "a template of Rails 5": (
        "fatal",
        rails(
            ["  "],
            ["ActionView::Template::Error (undefined method `nme' for nil:NilClass\nDid you mean?  name):"],
            ["    1: <h1>", "    2: <%= @cart.nme %>"],
            ["  "],
            ["app/views/carts/show.html.erb:2:in `_app_views_carts_show_html_erb__1_2'"],
        ),
    ),
    "Rails 5 without frames": ("fatal", rails(["  "], ["ActionController::RoutingError (No route):"], ["  "], [""])),
    "Rails 6": ("fatal", rails([line for call in RUBY_ERROR for line in call])),
    "Xdebug": ("warn", [PHP + line for line in (WARNING, *XDEBUG)]),
    "Xdebug 2 below an exception": (
        "fatal",
        [
            f"{PHP}PHP Fatal error:  Uncaught Error: no cart in /srv/pay.php:2",
            *("Stack trace:", "#0 /srv/pay.php(4): pay()", "#1 {main}", "  thrown in /srv/pay.php on line 2"),
            *(PHP + line for line in XDEBUG),
        ],
    ),
    "Xdebug in Apache": (
        "warn",
        [APACHE.format("warn", 7) + WARNING, *(APACHE.format("notice", 7) + line for line in XDEBUG)],
    ),
    "Xdebug in a syslog file": ("warn", [f"{TIME}.000000+00:00 web php[7]: {line}" for line in (WARNING, *XDEBUG)]),
}
