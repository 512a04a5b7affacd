"""The root password's hash, for a cluster that is created with authentication enabled."""

from kvstore.store.auth.passwords import hash_password
from tests.kvstore.member.rpc.keyring import password_of

INITIAL_HASH = hash_password(password_of("root"), bytes(16), 4)
