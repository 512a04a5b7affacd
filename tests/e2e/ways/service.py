"""A service that is connected in one of the ways, and what its team does to it."""

import shlex
import subprocess
from collections.abc import Callable

from kvstore import connect
from kvstore.client import Client
from kvstore.types import InstanceReport, RolloutStatusRequest, calls
from tests.e2e.init_site import Site
from tests.e2e.processes import environment, wait_for
from tests.e2e.ways import page
from tests.e2e.ways.instance import PATH, SECONDS, Instance


class Service:
    """Some instances with their own layer and token, which are set up as on the page.

    Attributes:
        greeting: The stored value, which instances must serve.
    """

    def __init__(self, site: Site, way: str, name: str, count: int = 2) -> None:
        self.name, self.site, self.greeting = name, site, "hello"
        directory = site.directory
        (directory / "base.yaml").write_text("greeting: overridden\nregions: [eu, us]\n")
        (directory / f"{name}.yaml").write_text(f"greeting: {self.greeting}\n")
        for command in page.commands("store-the-configuration") + page.commands("create-a-token"):
            words = shlex.split(command.replace("shop", name).replace("./prod", str(directory)))
            site.run(*(str(directory / it) if it.endswith(".yaml") else it for it in words[1:]))
        if way == "spring-boot":
            site.run("service", "add", name, "--format=yaml")
        self.instances = [Instance(site, way, name, number + 1) for number in range(count)]
        self.db = connect(config=site.admin, timeout=30)

    def close(self) -> None:
        """Stop all instances."""
        for instance in self.instances:
            instance.kill()
        self.db.close()

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Wait for a condition."""
        wait_for(f"{self.name}: {what}", condition, SECONDS, interval=0.5)

    def shell(self, command: str) -> str:
        """Run a command as root, and return its output. This method is thread-safe."""
        variables = environment() | {"KVSTORE_CONFIG": str(self.site.admin), "PATH": PATH}
        done = subprocess.run(
            ["bash", "-c", command.replace("shop", self.name)],
            cwd=self.site.directory,
            env=variables,
            capture_output=True,
            text=True,
            timeout=2 * SECONDS,
            check=False,
        )
        return done.stdout + done.stderr

    def roll_out(self, value: str, options: str = "") -> str:
        """Run the page's rollout, and return its output. Latency here depends on the host."""
        (command,) = page.commands("try-a-bad-change")
        command = command.replace("VALUE", shlex.quote(value))
        return self.shell(f"{command} --ignore latency {options}")

    def put(self, greeting: str) -> None:
        """Change the greeting without a rollout."""
        self.db.put(f"config/{self.name}/greeting", greeting)
        self.greeting = greeting

    def wait_serving(self, *, restarts_crashed: bool = False) -> None:
        """Wait until all instances serve the stored greeting."""

        def is_serving() -> bool:
            for program in (it for instance in self.instances for it in instance.exited()):
                assert restarts_crashed, f"a command of {program.name} has exited"
                program.start()
            return all(instance.serves(self.greeting) for instance in self.instances)

        self.wait(f"all instances serve {self.greeting!r}", is_serving)

    def wait_registered(self) -> None:
        """Wait until a lookup finds exactly these instances."""
        addresses = {f"127.0.0.1:{instance.port}" for instance in self.instances}
        self.wait(
            "all instances are registered",
            lambda: {it.address for it in self.db.instances(self.name, passing=True)} == addresses,
        )

    def wait_applied(self) -> None:
        """Wait until exactly these instances report that they have applied the stored values."""

        def is_applied() -> bool:
            item, reports = self.db.get(f"config/{self.name}/greeting"), self._reports()
            assert item is not None
            return len(reports) == len(self.instances) and all(
                it.revision >= item.revision and not (it.error or it.rollout or it.turn)
                for it in reports
            )

        self.wait("all instances have applied the values", is_applied)

    def start_canary(self, greeting: str) -> Instance:
        """Start a rollout that keeps baking, and return its canary once that has confirmed it."""
        self.roll_out(greeting, "--bake 1h --detach")
        self.wait("a canary", lambda: any(it.rollout and not it.turn for it in self._reports()))
        (canary,) = (instance for instance in self.instances if instance.serves(greeting))
        return canary

    def _reports(self) -> list[InstanceReport]:
        request = RolloutStatusRequest(f"config/{self.name}/".encode())
        return Client.of(self.db.transport).call(calls.ROLLOUT_STATUS, request).instances
