"""The week's work, as the guides describe it. To extend it, add a function to ``STEPS``."""

import json
import shlex
from collections.abc import Callable
from typing import Final, NamedTuple

from tests.e2e.week.alerts import active_alerts
from tests.e2e.week.team import CART, SEARCH, SHARED, SHOP, Team

OVERRIDES: Final = "config/shop-live/"
RENAMED: Final = "config/shop-prod/"
STAGING: Final = "config/shop-staging/"


class Step(NamedTuple):
    """One task, which is named after its function.

    Attributes:
        since: The first release that has its commands. A step may depend only on steps of the same
            or an earlier release.
    """

    run: Callable[[Team], None]
    since: tuple[int, int] = (0, 7)


def launch_a_service_with_a_file(team: Team) -> None:
    team.admin("kvstore role add search", "kvstore init client ./prod search --role search")
    team.grant("search", "read", SHARED, SEARCH)
    team.grant("search", "readwrite", "services/search/")
    assert team.write("PUT", SEARCH, {"regions": ["eu"]}) == []
    team.start_search()
    team.wait_search(password="first", regions=["eu"])
    route = {"service": "search", "by_name": True, "timeouts": {"response": "2m"}}
    output = team.alice(f"kvstore gateway apply -f {team.save('search.json', route)} --wait")
    assert "public" not in output
    team.traffic.start_calling("search")


def move_to_a_route_for_calls_by_name(team: Team) -> None:
    team.shop.is_called_by_name = True
    team.route(team.shop, v1=100)


def roll_out_a_file_after_a_token_rotation(team: Team) -> None:
    team.admin("kvstore token rotate search --overlap 5s > prod/clients/search/token")
    password = team.shop.expected["password"]
    team.wait_search(password=password, regions=["eu"])
    file = team.save("regions.json", {"regions": ["eu", "us"]})
    assert "committed" in team.alice(f"kvstore rollout {file} --prefix {SEARCH} --bake 0s")
    team.wait_search(password=password, regions=["eu", "us"])


def add_an_override(team: Team) -> None:
    team.grant("shop", "read", OVERRIDES)
    assert team.write("PATCH", OVERRIDES, {"sale": True}) == []
    team.shop.layers.append(OVERRIDES)
    team.shop.expected["sale"] = True
    team.restart(team.shop)


def rename_a_layer(team: Team) -> None:
    team.grant("shop", "read", RENAMED)
    assert team.write("PUT", RENAMED, team.curl(f"config?prefix={OVERRIDES}&format=json")) == []
    team.shop.layers[-1] = RENAMED
    team.restart_agent()
    team.restart(team.shop)
    team.alice(f"kvstore del --prefix {OVERRIDES}")


def retire_a_service(team: Team) -> None:
    team.traffic.stop_calling("cart")
    team.alice("kvstore gateway delete cart --wait")
    team.cart.instances.pop().stop()
    team.admin("kvstore token revoke cart")
    team.alice(f"kvstore del --prefix {CART}")


def remove_the_last_override(team: Team) -> None:
    assert team.write("PATCH", RENAMED, {"sale": None}) == []
    team.shop.expected["sale"] = False
    team.restart(team.shop)


def add_a_schema(team: Team) -> None:
    properties = {"rps": {"type": "integer", "maximum": 1000}, "password": {"type": "string"}}
    file = team.save("schema.json", {"properties": properties, "required": ["rps", "password"]})
    assert "warning" not in team.admin(f"kvstore policy set {SHOP} --schema {file}")
    assert team.write("PATCH", SHOP, {"rps": 20}) == []
    team.shop.expected["rps"] = 20


def rotate_the_shared_password(team: Team) -> None:
    def revision_of_shop() -> int:
        # Here, the agent has a different source address for each member.
        readers = json.loads(team.alice(f"kvstore readers {RENAMED} -w json"))["readers"]
        return max(int(reader["revision"]) for reader in readers)

    before = revision_of_shop()
    assert team.write("PATCH", SHARED, {"password": "second"}) == []
    team.shop.expected["password"] = "second"
    team.wait_refreshed()
    assert revision_of_shop() == before, "the service has not read the new password yet"
    team.restart(team.shop)
    assert revision_of_shop() > before


def rotate_a_token(team: Team) -> None:
    team.admin("kvstore token rotate shop --overlap 5s > prod/clients/shop/token")
    team.restart(team.shop)


def ship_v2(team: Team) -> None:
    team.shop.version = "v2"
    team.add_instance(team.shop)
    team.route(team.shop, v1=50, v2=50)
    team.route(team.shop, v2=100)
    team.shop.instances.pop(0).stop()


def find_a_forgotten_override(team: Team) -> None:
    assert team.write("PATCH", RENAMED, {"password": "temporary"}) == []
    (warning,) = team.write("PATCH", SHARED, {"password": "third"})
    assert f"overridden by {RENAMED}password" in warning
    explanation = team.alice(f"kvstore explain {' '.join(team.shop.layers)}")
    assert all(each in explanation for each in (f"{RENAMED}password", "temporary", "alice"))
    assert team.write("PATCH", RENAMED, {"password": None}) == []
    team.shop.expected["password"] = "third"


def edit_a_layer(team: Team) -> None:
    editor = "sed -i -e s/20/30/ -e '$ a maintenance: false'"
    output = team.alice(f"VISUAL={shlex.quote(editor)} kvstore edit --prefix {SHOP}")
    assert "warning" not in output
    team.shop.expected |= {"rps": 30, "maintenance": False}


def copy_a_layer_for_staging(team: Team) -> None:
    team.alice(f"kvstore cp --prefix {SHOP} config/draft/")
    team.alice(f"kvstore mv --prefix config/draft/ {STAGING}")
    team.alice(f"kvstore explain {SHARED} {SHOP} --against {SHARED} --against {STAGING}")


def give_a_pipeline_a_token(team: Team) -> None:
    team.admin(f"kvstore token create ci --read {SHARED} --write {STAGING} > ci.token")
    pipeline = "KVSTORE_CONFIG=prod/clients/agent/client.yaml KVSTORE_TOKEN_FILE=ci.token kvstore"
    team.admin(f"{pipeline} put {STAGING}rps 5", f"{pipeline} explain {SHARED} {STAGING}")
    assert "permission denied" in team.admin(f"! {pipeline} put {SHARED}password mine")


def undo_a_mistake_from_a_backup(team: Team) -> None:
    team.admin("kvstore snapshot save friday.backup")
    assert team.write("PATCH", SHOP, {"rps": 1, "sale": None}) == []
    team.admin(f"kvstore revert --prefix {SHOP} --from-backup friday.backup -m 'undo it'")
    team.restart(team.shop)


def review_who_changed_what(team: Team) -> None:
    history = team.alice("kvstore history --since 1h")
    assert all(each in history for each in ("alice", "undo it", f"{CART}items"))
    revisions = team.curl("history/config/?since=1h")["revisions"]
    assert {each.get("user") for each in revisions} == {"alice", "ci", "root"}


def check_doctor(team: Team) -> None:
    assert (findings := team.site.run_doctor("kvstore doctor")) == [], findings


def check_alerts(team: Team) -> None:
    assert (alerts := active_alerts(team.site)) == [], alerts


STEPS: Final = (
    Step(launch_a_service_with_a_file, since=(0, 9)),
    Step(add_an_override),
    Step(rename_a_layer),
    Step(retire_a_service),
    Step(remove_the_last_override),
    Step(add_a_schema),
    Step(rotate_the_shared_password),
    Step(rotate_a_token),
    Step(move_to_a_route_for_calls_by_name, since=(0, 9)),
    Step(ship_v2),
    Step(find_a_forgotten_override, since=(0, 8)),
    Step(edit_a_layer, since=(0, 8)),
    Step(copy_a_layer_for_staging, since=(0, 8)),
    Step(give_a_pipeline_a_token, since=(0, 8)),
    Step(undo_a_mistake_from_a_backup, since=(0, 8)),
    Step(roll_out_a_file_after_a_token_rotation, since=(0, 9)),
    Step(review_who_changed_what, since=(0, 8)),
    Step(check_doctor),
    Step(check_alerts),
)
