"""The Rollouts service: instance reports and staged rollouts.

**The problem.** During a rollout, some instances must get values that are not stored yet. That
state must survive a leader change, and an instance must not need permission to write it.

**The method.** Rollouts, instance reports and restart turns are ordinary keys under ``__kvstore/``,
so leases, transactions and backups apply to them. A member authorizes each call against the real
keys, and then writes these records for the caller (``rpc/system_access.py``). An instance polls for
its *view*, the values that it should run with (``rpc/document_reads/``), and reports whether it
applied them (``reports.py``). A *driver*, in a command or in the leader, reads the reports and
advances the rollout (``control.py``).

**An example.** A rollout changes ``config/shop/pool`` from 10 to 20:

1. The start stores the rollout's record, with 20 as a *candidate* value. The key is still 10.
2. The driver adds shop-1 to the record's canaries. Its view has 20, and the others' views have 10.
3. shop-1 reports that it runs the rollout's values, and the driver continues with the next step.
4. One transaction writes the key, ends the rollout, adds its history entry, and deletes the
   oldest entry. After a rollback instead, shop-1's view returns to 10.
"""
