"""Checks a response against a schema of the OpenAPI document."""

from kvstore.member.api.openapi import document
from tests.kvstore.member.api.json_schema import faults

DOCUMENT = document("3.7.1")


def fits(response: object, schema: str) -> bool:
    return faults(response, {"$ref": f"#/components/schemas/{schema}"}, DOCUMENT) == []
