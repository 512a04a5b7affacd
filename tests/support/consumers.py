"""Consumer documents for tests."""


def api_keys(*digits: int) -> str:
    """Return a document's field ``keys``, with one hash that repeats each digit."""
    return "keys:\n" + "".join(f"  - sha256: '{str(digit) * 64}'\n" for digit in digits)
