"""Only a separate request selects all keys."""

import pytest

from kvstore.errors import KvError
from kvstore.types.prefixes import check_all_keys


def test_either_a_prefix_or_all_keys_is_accepted():
    check_all_keys(b"app/", all_keys=False, spelling="--all")
    check_all_keys(b"", all_keys=True, spelling="--all")


def test_empty_prefix_names_the_way_to_select_all_keys():
    with pytest.raises(KvError, match="use --all if you mean all keys"):
        check_all_keys(b"", all_keys=False, spelling="--all")


def test_all_keys_is_not_ignored_beside_a_prefix():
    with pytest.raises(KvError, match="omit either it or the prefix"):
        check_all_keys(b"app/", all_keys=True, spelling="--all")
