"""Tests how `rebook` reads the payment provider's list of charges."""

import pytest
from marketplace.rebook import read_charges


def test_a_file_that_a_spreadsheet_has_saved_is_read(tmp_path):
    path = tmp_path / "charges.csv"
    path.write_bytes(b'\xef\xbb\xbfid,customer,cents\r\nch_1,"alice",500\r\n,,\r\n')
    assert read_charges(str(path)) == [("ch_1", "alice", 500)]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("id,customer,amount\n", "missing column cents"),
        ('id,customer,cents,note\nch_1,alice,500,"Best\nch_2,bob,700,x\n', "unexpected end of data"),
        ("id,customer,cents\nch_1,alice,1,500\n", "line 2: the row has more cells"),
        ("id,customer,cents\nch_1,alice\n", "line 2: cents is empty"),
    ],
)
def test_a_malformed_file_is_refused_with_its_cause(tmp_path, text, cause):
    path = tmp_path / "charges.csv"
    path.write_text(text)
    with pytest.raises(SystemExit, match=cause):
        read_charges(str(path))
