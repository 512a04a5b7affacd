"""``edit`` with ``--rollout``. It is separate, so that ``put`` does not import the editor."""

from functools import partial
from typing import Any, Final

from kvstore.cli.common.global_options import client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded
from kvstore.cli.keys import edit as editing
from kvstore.cli.rollout.single_key import roll_out_key, with_rollout
from kvstore.client import Client, Store


@message_option
@client_command
def _edit(client: Client, **options: Any) -> None:
    store, key = Store(client.transport), encoded(options["key"])
    if options["prefix"] or editing.is_document(store, key):
        # Imported lazily for startup time.
        from kvstore.cli.keys.edit_prefix import PrefixEditing
        from kvstore.cli.rollout.command import roll_out as roll_out_plan

        start = partial(roll_out_plan, client, options=options)
        flags = {name: options[name] for name in ("reveal", "force", "unmask")}
        PrefixEditing(client, key, **flags, roll_out=start).run()
        return
    display = {"as_hex": current_options().hex, "reveal": options["reveal"]}
    roll_out = partial(roll_out_key, client, options, key)
    editing.Editing(store, key, **display, roll_out=roll_out).run()


edit: Final = with_rollout(editing.edit, _edit)
