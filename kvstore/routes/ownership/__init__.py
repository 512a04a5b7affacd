"""The rules that keep a user who writes some routes, consumers or services from affecting others.

Permissions decide which keys a user writes, but a value can reach further than its key: a route can
name any service or host, a consumer any group, and an instance any address. These rules bound the
values. They do no I/O. Members apply them to every write (``member/rpc/ownership/``).
"""
