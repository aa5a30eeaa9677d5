"""An edit of config.toml changes only its keys, however the user has written the file."""

import itertools

import pytest
import tomli

from scripts.installer.invitations.config_editing import edited, values_in
from scripts.machine.files_programs_systemd import SetupError

FILES = {
    "headings": "[storage]\nretention_days = 3\nseal = true\n\n[topics.a]\nretention_gb = 1\n",
    "dotted keys": "storage.retention_days = 3\nstorage.seal = true\ntopics.a.retention_gb = 1\n",
    "one dotted key": "storage.retention_days = 3\n[facade]\nworkers = 2",
    "scattered keys": "storage.retention_days = 3\nfacade.workers = 2\nstorage.seal = true\n[logs]\ntexts = true\n",
    "dotted keys in a table": "[topics]\na.retention_gb = 1\n[storage]\nretention_days = 3\n",
    "inline tables": "storage = { retention_days = 3, seal = true }\ntopics = { a = { retention_gb = 1 } }\n",
    "quoted names": "[ 'storage' ]\n\"retention_days\" = 3\n",
    "scattered tables": "[topics.a]\nretention_gb = 1\n[storage]\nretention_days = 3\n[topics.c]\nretention_gb = 2\n",
    "a heading in a text": "[storage]\ndrop = ['''\n[facade]\nretention_days = 1''']\nretention_days = 3\n",
    "only a comment": "# nothing",
}
CHANGES = [
    (("storage", "retention_days"), 7),
    (("storage", "retention_days"), None),
    (("storage", "mask_patterns"), ['a\\d"é\x7f\x1b']),
    (("facade", "address"), "127.0.0.1:80"),
    (("topics.a", "retention_days"), 1.5),
    (("topics.b", "retention_days"), 2),
    (("formats.shop", "levels"), {"E": "error", "a b": "info"}),
]


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
def test_only_the_given_keys_change(text):
    for changes in map(dict, [*itertools.permutations(CHANGES, 1), *itertools.permutations(CHANGES, 2), CHANGES]):
        expected = {key: value for key, value in (values_in(text) | changes).items() if value is not None}
        assert expected == values_in(edited(text, changes))


def test_an_edit_that_a_host_would_misread_is_refused(monkeypatch):
    monkeypatch.setattr("tomlkit.TOMLDocument.as_string", lambda _document: "[facade]\nretention_days = 7\n")

    with pytest.raises(SetupError, match="cannot change retention_days"):
        edited(FILES["headings"], {("storage", "retention_days"): 7})


@pytest.mark.parametrize("start", ["", "\N{BYTE ORDER MARK}"])
@pytest.mark.parametrize("line_break", ["\n", "\r\n"])
def test_comments_and_the_layout_stay(start, line_break):
    text = "# Ours.\nstorage.retention_days = 3  # by law\n\n[facade]  # HTTP\n  # Two cores.\n  workers   = 2\n"

    result = edited(start + text.replace("\n", line_break), {("storage", "retention_days"): 7})

    assert text.replace("3", "7") == result
    assert 7 == tomli.loads(result)["storage"]["retention_days"]
