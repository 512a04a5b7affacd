"""An operator who runs the Ansible playbook with the commands of the documentation."""

import json
import re
from typing import Any, Final

from tests.containers.machines import MEMBERS, Machines
from tests.containers.project import documented

INSTALLATION: Final = documented("deployment.md", "Ansible")
UPGRADE: Final = documented("upgrades.md", "Upgrade with Ansible")
ROLLBACK: Final = documented("upgrades.md", "Rolling back")
PRIVATE_COPY: Final = documented("ansible.md", "The cluster's folder")
PORT_CONFLICT: Final = documented("ansible.md", "Port conflicts")
DISK_SPACE: Final = documented("ansible.md", "Disk space")
ARCHIVE: Final = "kvstore-VERSION-linux-x86_64"

_STATE: Final = (
    "systemctl show --property=MainPID,UnitFileState kvstore kvstore-gateway kvstore-backup; "
    "find /etc/kvstore* /etc/default/kvstore* /etc/systemd/system/kvstore* /opt/kvstore* "
    "-maxdepth 2 ! -type d -printf '%p %l %T@\\n' 2>/dev/null | sort || true"
)
_REBUILD: Final = """
cd {archive}; old=$(cat RELEASE); new=${{old%-*}}-{time}; mv $old $new
ln -sfn $new/share/doc/kvstore/deploy
grep -rlF $old $new/bin $new/pyvenv.cfg $new/python/bin RELEASE | xargs sed -i s/$old/$new/g
for link in $new/bin/python*; do ln -sfn /opt/kvstore/releases/$new/python/bin/python $link; done
cd ..; tar -I 'gzip -1' -cf {archive}.tar.gz {archive}/{{$new,deploy,RELEASE,install.sh}}
rm -r {archive}
echo $new
"""


class Operator:
    """Runs the playbook, and looks at its effects."""

    def __init__(self, machines: Machines) -> None:
        self.machines = machines

    def type(self, *commands: str) -> str:
        """Run documented commands on the operator's machine."""
        return "".join(self.machines.run(self.machines.fill_in(each)) for each in commands)

    def play(self, options: str = "") -> str:
        """Run the playbook, which must succeed."""
        return self.type(f"{INSTALLATION[-1]} {options}")

    def fail(self, options: str = "") -> str:
        """Run the playbook, which must fail, and return its output from the first failure on."""
        result = self.machines.attempt(self.machines.fill_in(f"{INSTALLATION[-1]} {options}"))
        assert result.returncode != 0, result.stdout
        # Before 2.19, Ansible printed no [ERROR].
        start = "[ERROR]" if "[ERROR]" in result.stdout else "fatal:"
        return result.stdout[result.stdout.index(start) :]

    def fail_without_change(self, options: str = "") -> str:
        """Like ``fail``, and check that the machines and the folder stay as they were."""
        before = self.state()
        output = self.fail(options)
        assert self.state() == before
        return output

    def interrupt(self, task: str) -> None:
        """Run the playbook, and terminate it when a task begins."""
        self.type(
            f"rm -f log; PYTHONUNBUFFERED=1 {INSTALLATION[-1]} >log 2>&1 & "
            f"until grep -qs '^TASK.*{task}' log; do kill -0 $! || {{ cat log; exit 1; }}; "
            "sleep 0.1; done; kill $!; wait $! || true"
        )

    def state(self) -> list[str]:
        """Return the processes and files of the members' machines, and the folder's files."""
        folder = self.machines.run("find . -path './prod*' -type f -printf '%p %T@\\n' | sort")
        return [folder, *(self.machines.run(_STATE, on=name) for name in MEMBERS)]

    def kvstore(self, arguments: str) -> str:
        """Run a command as the cluster's root."""
        return self.machines.run(f"KVSTORE_CONFIG=prod/admin.yaml kvstore {arguments}")

    def query(self, arguments: str) -> Any:
        """Run a command, and parse its JSON output."""
        return json.loads(self.kvstore(f"{arguments} -w json"))

    def rebuild(self, time: str) -> str:
        """Pack the unpacked archive as a build of another time, and return its release."""
        return self.type(_REBUILD.format(archive=ARCHIVE, time=time)).strip()

    def pids(self, unit: str = "kvstore", names: tuple[str, ...] = MEMBERS) -> list[str]:
        """Return a unit's process on each machine."""
        command = f"systemctl show --value --property=MainPID {unit}"
        return [self.machines.run(command, on=name).strip() for name in names]

    def running_release(self, name: str, unit: str = "kvstore") -> str:
        """Return the release that a unit runs."""
        (pid,) = self.pids(unit, (name,))
        return self.machines.run(f"xargs -0 </proc/{pid}/cmdline", on=name).split("/")[4]

    def installed_release(self, name: str) -> str:
        """Return the release that a machine would start."""
        return self.machines.run("readlink /opt/kvstore/bin/kvstore", on=name).split("/")[4]

    def secrets(self) -> list[str]:
        """Return root's password and its hash, the tokens, and a line of each key."""
        script = (
            "sed -n 's/^password: //p; s/^initial-root-password-hash: //p' "
            "prod/admin.yaml prod/n1/kvstore.yaml; "
            "find prod -name token -o -name encryption.key | xargs cat; "
            "grep -rh -A2 'BEGIN.*PRIVATE KEY' prod | awk '/BEGIN/ { getline; getline; print }'"
        )
        return self.machines.run(script).split()


def changes(output: str) -> int:
    """Return the number of changes in a run's recap."""
    counts = re.findall(r": ok=\d+ +changed=(\d+)", output)
    assert counts, output
    return sum(map(int, counts))


def restarts(output: str) -> list[str]:
    """Return the machines on which a run has restarted or started a service, in order."""
    tasks = r"(?:Restart the member|Start or restart kvstore-\w+)"
    return re.findall(rf"{tasks}\] \**\nchanged: \[(\S+)\]", output)


def next_steps(output: str) -> list[str]:
    """Return the lines for pasting at the end of a run, exactly as they are printed."""
    return re.findall(r'(?m)^ +"  (.*)",?$', output[output.index("Show the next steps") :])
