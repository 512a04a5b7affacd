"""``Item.json`` decodes pydantic models, dataclasses and structs."""

import dataclasses
import subprocess
import sys

import msgspec
import pydantic
import pytest

from kvstore.client import Item


class Model(pydantic.BaseModel):
    port: int = pydantic.Field(gt=0)


@pydantic.dataclasses.dataclass
class Checked:
    port: int = pydantic.Field(gt=0)


@dataclasses.dataclass
class Plain:
    port: int


@dataclasses.dataclass
class Holder:
    inner: Model


class Struct(msgspec.Struct):
    port: int


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (Model, b'{"port": 80}', Model(port=80)),
        (Checked, b'{"port": 80}', Checked(80)),
        (Plain, b'{"port": 80}', Plain(80)),
        (Struct, b'{"port": 80}', Struct(80)),
        (Holder, b'{"inner": {"port": 80}}', Holder(Model(port=80))),
        (dict[str, list[Model]], b'{"a": [{"port": 80}]}', {"a": [Model(port=80)]}),
        (Model | None, b"null", None),
    ],
)
def test_value_is_decoded_as_the_type(kind, value, expected):
    assert Item(b"k", value, 2, 2, 1).json(kind) == expected


@pytest.mark.parametrize("kind", [Model, Checked])
def test_pydantic_constraints_are_enforced(kind):
    with pytest.raises(pydantic.ValidationError, match="greater than 0"):
        Item(b"k", b'{"port": 0}', 2, 2, 1).json(kind)


def test_client_loads_neither_pydantic_nor_yaml():
    code = (
        "import sys, kvstore.client; kvstore.client.Item(b'k', b'1', 2, 2, 1).json(int);"
        "sys.exit('pydantic' in sys.modules or 'yaml' in sys.modules)"
    )
    subprocess.run([sys.executable, "-c", code], check=True)
