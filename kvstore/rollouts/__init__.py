"""The state machine that judges a rollout, and its driver, which a command or the leader runs.

**The problem.** A rollout must tell a harmful change from chance and from failures that the service
already had. It must also reach one outcome, although its driver may be killed or replaced.

**The method.** ``machine`` decides each step without I/O. Its inputs are the instances' reports and
the gateways' request counts, which are published only while a service has canaries. A report can
outlive its program, so the machine also follows each canary's registration. ``driver.py`` lists the
instances, passes that observation to the machine, and performs the effects through ``api.py``.

Every write is conditional on the revision of the rollout's record, so a former leader cannot
overwrite its successor. The leader commits as the rollout's author, after authorizing that user
again. The machine's state is not stored, so a new driver repeats the current step.

**An example.** The driver observes four instances, and the machine chooses shop-1 as a canary. The
driver writes that step. shop-1 confirms the new values, and then fails 9 of 30 requests while the
others fail none of 90. The machine returns ``RollBack``, and the driver ends the rollout.

``member/rpc/rollouts/`` stores the records, and ``member/rpc/document_reads/`` gives each instance
its values.
"""
