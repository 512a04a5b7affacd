"""Runs the example in every command's help, in one shell inside a network namespace."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from kvstore.cli.common.examples import EXAMPLES
from tests.e2e.namespaces import may_unshare
from tests.e2e.processes import environment
from tests.kvstore.routes.callers.support import public_jwk

pytestmark = [pytest.mark.e2e, pytest.mark.long]

FILES: Final = {
    "shop.yaml": "db: {host: db3, port: 5432}\n",
    "app.conf.j2": 'host {{ key("db/host") }}\n',
    "routes/web.yaml": "service: web\nhost: shop.example.com\n",
    "password.txt": "secret\n",
    "editor": '#!/bin/sh\nsed -i -e s/db1/db2/ -e "s/^db:$/&\\n  port: 1/" "$1"\n',
    "reload.sh": "#!/bin/sh\necho reloaded\n",
    "migrate.sh": "#!/bin/sh\n",
    "server": "#!/bin/sh\n",
}

PRELUDE: Final = """
ip link set lo up
ip address add 10.0.0.1/24 dev lo
export VISUAL=./editor KVSTORE_BCRYPT_COST=4 PYTHONUNBUFFERED=1
eventually() {
  local deadline=$((SECONDS + 60))
  until eval "$1"; do
    if ((SECONDS > deadline)); then cat output; return 1; fi
    sleep 0.2
  done
}
node() {
  kvstore serve --name $1 --{listen,advertise}-client-urls=http://$2:2379 \\
    --{listen,initial-advertise}-peer-urls=http://$2:2380 \\
    --data-dir data/$1 "${@:3}" &>$1.log &
  eventually "grep -q 'ready to serve' $1.log"
}
# Other tests can make the disk slow, which would fail doctor and move-leader.
mkdir data
mount -t tmpfs data data
kvstore cluster &>cluster.log &
eventually 'grep -q "ready; try" cluster.log'
"""

SETUP: Final = {
    "rollout start": """
        kvstore render --format json shop.json --prefix config/shop/ &
        eventually 'kvstore rollout status | grep applied'
        sed -i s/5432/6432/ shop.yaml""",
    "lease keep-alive": "id=$(kvstore lease grant 5m | cut -d' ' -f2)",
    "service list": "kvstore put services/web/web-1 10.0.0.7:8080 --ttl 5m",
    "gateway explain": "kvstore put services/web/web-2 10.0.0.8:8080",
    "gateway status": """
        kvstore gateway --workers 1 &>gateway.log &
        eventually 'kvstore get --prefix gateway/members/ | grep .'""",
    "gateway consumer remove-key": """
        id=$(kvstore gateway consumer list | grep -owE '[0-9a-f]{8}' | tail -1)""",
    "rollout approve": """
        export KVSTORE_PASSWORD=secret
        kvstore --user root policy set config/shop/ --require-approval
        eventually 'kvstore --user root put config/shop/db/port 1 --steps none --detach'""",
    "token create": "kvstore rollout abort config/shop/",
    "doctor": "eventually 'kvstore doctor'",
    "recover": "cp -r restored survivor",
    "make-mirror": "node mirror 10.0.0.9",
    "import": "node empty 10.0.0.8; export KVSTORE_ENDPOINTS=10.0.0.8:2379",
    "member list": "unset KVSTORE_ENDPOINTS",
    "member update": "id=$(kvstore member list | grep 10.0.0.4 | cut -d, -f1)",
    "member promote": """
        peers=$(kvstore member list | awk -F', ' '$3 {printf "%s=%s,", $3, $4}')
        node node4 10.0.0.5 --initial-cluster-state existing \\
          --initial-cluster ${peers}node4=http://10.0.0.5:2380""",
    "member replace": "kill $!; wait $!",
    "serve": "for n in n2 n3; do kvstore serve --config-file prod/$n/kvstore.yaml &>$n.log & done",
    "init client": """
        unset KVSTORE_PASSWORD
        kvstore serve --config-file prod/n1/kvstore.yaml &>n1.log &
        eventually 'kvstore --config prod/admin.yaml endpoint health'""",
    "init revoke": "kvstore init client ./prod apiserver --cert",
    "cluster": "mkdir another; cd another",
}
"""The state that an example needs, beyond that which earlier examples leave."""

RUNS_UNTIL: Final = {
    "watch": "grep db2 output",
    "render": "grep 'host db3' app.conf",
    "rollout start": "grep 6432 shop.json",
    "elect": "grep host-1 output",
    "service watch": "grep web-1 output",
    "gateway run": ": </dev/tcp/127.0.0.1/8080",
    "agent": ": </dev/tcp/127.0.0.1/8500",
    "make-mirror": "kvstore --endpoints 10.0.0.9:2379 get config/shop/db/host | grep db3",
    "serve": "grep 'ready to serve' output",
    "cluster": "grep 127.0.0.1:4001/ui/ output",
}
"""The examples that keep running, each with the check that it works."""

RETRIED: Final = (
    "rollout resume",
    "member promote",
    "member remove",
    "member replace",
    "init member",
)
"""These are rejected until a lease has expired, or members have been connected for a while."""


def script_of(name: str) -> str:
    """Return the commands that run one example, with a real ID in place of its made-up one."""
    example = re.sub(r"\b([0-9a-f]{8}){1,2}\b", "$id", EXAMPLES[name])
    if name in RUNS_UNTIL:
        check = shlex.quote(RUNS_UNTIL[name])
        example = f": >output\n{example} &>output &\neventually {check}\nkill $!\nwait $! || true"
    elif name in RETRIED:
        example = f"eventually {shlex.quote(example)}"
    return f'echo "=== {name}, at $SECONDS s"\n{SETUP.get(name, "")}\n{example}\n'


@pytest.mark.timeout(900)
def test_every_example_works(tmp_path: Path) -> None:
    user = next(filter(may_unshare, [(), ("--map-root-user",)]), None)
    if user is None:
        pytest.skip("needs a network namespace, because the examples use fixed addresses")
    (tmp_path / "routes").mkdir()
    for name, text in (FILES | {"jwks.json": json.dumps({"keys": [public_jwk("ES256")]})}).items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o700)
    variables = environment() | {"XDG_STATE_HOME": str(tmp_path / "state")}
    variables["PATH"] = f"{Path(sys.executable).parent}:{variables['PATH']}"
    # In a PID namespace, all background processes end with the shell.
    namespace = ["unshare", *user, "--net", "--pid", "--mount-proc", "--kill-child"]
    done = subprocess.run(
        [*namespace, "bash", "-euo", "pipefail", "-c", PRELUDE + "".join(map(script_of, EXAMPLES))],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        cwd=tmp_path,
        env=variables,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-3000:]
