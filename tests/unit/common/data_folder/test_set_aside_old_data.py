"""Tests of common.data_folder.set_aside_old_data."""

from common.data_folder import set_aside_old_data


def test_files_are_moved_into_a_new_private_folder_each_time(tmp_path):
    assert [] == set_aside_old_data.folders(tmp_path)
    for text in ("first", "second"):
        (tmp_path / "journal").write_text(text)
        set_aside_old_data.move(
            [tmp_path / "missing", tmp_path / "journal"], set_aside_old_data.make(tmp_path, "restore")
        )

    assert ["first", "second"] == [(folder / "journal").read_text() for folder in set_aside_old_data.folders(tmp_path)]
    assert {0o700} == {folder.stat().st_mode & 0o777 for folder in set_aside_old_data.folders(tmp_path)}
    assert not (tmp_path / "journal").exists()
