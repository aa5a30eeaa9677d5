"""The copies of the settings that a ready host keeps in its data folder."""

import pytest

from scripts.launcher.last_good_copies import GOOD_CONFIG, GOOD_SERVED, LastGoodCopies

STARTED = b"\xef\xbb\xbf# why\r\n[storage]\r\nretention_days = 30\r\n"
PAGER = b'[notify.pager]\nkind = "webhook"\nurl = "https://pager.example/"\n'


@pytest.fixture
def source(tmp_path):
    (tmp_path / "serve.toml").write_text("# effective\n")
    (tmp_path / "config.toml").write_bytes(STARTED)
    return tmp_path / "config.toml"


@pytest.mark.parametrize(
    ("edit", "is_in_effect"),
    [
        (b"# a comment\n", True),
        (PAGER, True),
        (b'drop = ["a"]\n', False),
        (b'drop = ["a"]\n' + PAGER, False),
        (b"[", False),
    ],
)
@pytest.mark.parametrize("is_ready", [True, False])
def test_the_copy_follows_only_the_edits_that_are_in_effect(tmp_path, source, edit, is_in_effect, is_ready):
    copies = LastGoodCopies(tmp_path, source)
    if is_ready:
        copies.check()

    source.write_bytes(STARTED + edit)
    copies.check()

    assert (tmp_path / GOOD_CONFIG).read_bytes() == (STARTED + edit if is_in_effect else STARTED)
    assert (tmp_path / GOOD_CONFIG).stat().st_mode & 0o077 == 0
    assert (tmp_path / GOOD_SERVED).read_text() == "# effective\n"


def test_a_file_with_an_admin_token_is_not_copied_and_the_older_copy_goes(tmp_path, source):
    LastGoodCopies(tmp_path, source).check()
    source.write_text(f'[security]\nadmin_token = "{"s3cret-" * 6}"\n')

    LastGoodCopies(tmp_path, source).check()

    assert not (tmp_path / GOOD_CONFIG).exists()


def test_a_copy_that_cannot_be_written_leaves_no_older_one(tmp_path, source):
    LastGoodCopies(tmp_path, source).check()
    source.write_text("[storage]\nretention_days = 60\n")
    (tmp_path / f"{GOOD_CONFIG}.new").mkdir()

    LastGoodCopies(tmp_path, source).check()

    assert not (tmp_path / GOOD_CONFIG).exists()
    assert not (tmp_path / GOOD_SERVED).exists()
