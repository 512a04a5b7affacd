"""The handler of each row in ``CALLS``."""

from functools import partial

from kvstore.member.rpc.handlers import ServiceHandlers


class RpcMethods:
    """One attribute per RPC, named after its row and typed like its handler."""

    def __init__(self, handlers: ServiceHandlers) -> None:
        self.range = handlers.kv.range
        self.range_stream = handlers.kv.range_stream
        self.put = handlers.kv.put
        self.delete_range = handlers.kv.delete_range
        self.txn = handlers.kv.txn
        self.compact = handlers.kv.compact

        self.children = handlers.search.children
        self.search = handlers.search.search

        self.history = handlers.history.history
        self.revisions = handlers.history.revisions
        self.recent_changes = handlers.history.recent_changes
        self.prefix_history = handlers.history.prefix_history
        self.prefix_state = handlers.history.prefix_state
        self.batch = handlers.kv.batch

        self.policy_set = handlers.policies.policy_set
        self.policy_delete = handlers.policies.policy_delete
        self.policy_change = handlers.policies.policy_change
        self.policy_list = handlers.policies.policy_list
        self.policy_validate = handlers.policies.policy_validate

        self.config_view = handlers.document_reads.config_view

        self.config_report = handlers.rollouts.config_report
        self.rollout_status = handlers.rollouts.rollout_status
        self.rollout_start = handlers.rollouts.rollout_start
        self.rollout_services = handlers.rollouts.rollout_services
        self.rollout_update = handlers.rollouts.rollout_update

        self.config_apply = partial(handlers.document_edits.config_apply, self)
        self.change = partial(handlers.document_edits.change, self)
        self.check = handlers.checks.check
        self.config_explain = handlers.explanations.config_explain
        self.config_readers = handlers.readers.config_readers
        self.forget_readers = handlers.readers.forget_readers

        self.open_watch = handlers.watch.open_watch

        self.lease_grant = handlers.lease.lease_grant
        self.lease_revoke = handlers.lease.lease_revoke
        self.lease_time_to_live = handlers.lease.lease_time_to_live
        self.lease_leases = handlers.lease.lease_leases
        self.lease_keep_alive = handlers.lease.lease_keep_alive

        self.member_add = handlers.cluster.member_add
        self.member_remove = handlers.cluster.member_remove
        self.member_update = handlers.cluster.member_update
        self.member_list = handlers.cluster.member_list
        self.member_promote = handlers.cluster.member_promote

        self.alarm = handlers.maintenance.alarm
        self.status = handlers.maintenance.status
        self.defragment = handlers.maintenance.defragment
        self.hash = handlers.maintenance.hash
        self.hash_kv = handlers.maintenance.hash_kv
        self.move_leader = handlers.maintenance.move_leader
        self.downgrade = handlers.maintenance.downgrade
        self.snapshot = handlers.maintenance.snapshot
        self.log_level = handlers.maintenance.log_level

        self.upgrade = handlers.upgrade.upgrade

        self.repair_times = handlers.times.repair_times

        self.auth_enable = handlers.auth.auth_enable
        self.auth_disable = handlers.auth.auth_disable
        self.auth_status = handlers.auth.auth_status
        self.authenticate = handlers.auth.authenticate
        self.user_add = handlers.auth.user_add
        self.user_get = handlers.auth.user_get
        self.user_list = handlers.auth.user_list
        self.user_delete = handlers.auth.user_delete
        self.user_change_password = handlers.auth.user_change_password
        self.user_grant_role = handlers.auth.user_grant_role
        self.user_revoke_role = handlers.auth.user_revoke_role
        self.role_add = handlers.auth.role_add
        self.role_get = handlers.auth.role_get
        self.role_list = handlers.auth.role_list
        self.role_delete = handlers.auth.role_delete
        self.role_grant_permission = handlers.auth.role_grant_permission
        self.role_revoke_permission = handlers.auth.role_revoke_permission
        self.change_own_password = handlers.auth.change_own_password

        self.whoami = handlers.access.whoami
        self.key_access = handlers.access.key_access

        self.token_create = handlers.credentials.token_create
        self.token_list = handlers.credentials.token_list
        self.token_rotate = handlers.credentials.token_rotate
        self.token_revoke = handlers.credentials.token_revoke
        self.issuer_set = handlers.credentials.issuer_set
        self.issuer_list = handlers.credentials.issuer_list
        self.issuer_delete = handlers.credentials.issuer_delete

        self.lock = handlers.lock.lock
        self.unlock = handlers.lock.unlock

        self.campaign = handlers.election.campaign
        self.proclaim = handlers.election.proclaim
        self.leader = handlers.election.leader
        self.resign = handlers.election.resign
        self.observe = handlers.election.observe

        self.top = handlers.top.top

        self.drain_status = handlers.drain.drain_status

        self.lookup = handlers.lookups.lookup
        self.health_report = handlers.lookups.health_report
        self.service_health = handlers.lookups.service_health
        self.expiries = handlers.lookups.expiries
