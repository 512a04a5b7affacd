"""The simulator's faults, with one function per kind: ``kind(world, fault, rng)``.

A fault ends on its own; the world heals any that remain when the workload stops. A fault marked
``immediate`` starts in the current step, and the others in the next. Each fault checks whether it
applies: a paused member cannot be paused again. Each scales ``fault.amount`` (0 to 1) itself.
"""

from inspect import isfunction

from tests.sim.faults import disks, leaders, links, members, processes
from tests.sim.faults.common import FaultKind

FAULTS: dict[str, FaultKind] = {
    name.replace("_", " "): kind
    for module in (processes, members, links, leaders, disks)
    for name, kind in vars(module).items()
    if isfunction(kind) and kind.__module__ == module.__name__ and not name.startswith("_")
}
"""All public functions of these modules, keyed by the names that profiles use."""
