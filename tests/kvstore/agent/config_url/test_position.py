"""Telling a restored cluster from an unrelated one."""

from kvstore.agent.config_url.position import RESTORE_BUMP, Position


def test_second_restore_is_recognized_by_its_new_cluster_id() -> None:
    restored = Position(7, RESTORE_BUMP)
    assert Position(8, RESTORE_BUMP + 1).is_restored_since(restored)
    assert not Position(7, RESTORE_BUMP + 1).is_restored_since(restored)
    assert not Position(8, 1).is_restored_since(restored)
