"""Arguments and results that several tests share."""

import os
import time


def add(key, number=1, *id):
    return "operations", [{"add": {"key": key, "number": number}}], *id


def new_id(age=0):
    """An id that was made so many seconds ago."""
    digits = (
        f"{int((time.time() - age) * 1000):012x}7{os.urandom(2).hex()[:3]}8{os.urandom(8).hex()}"
    )
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:32]}"


def raw(data):
    if isinstance(data, dict):
        return bytes.fromhex(data["hex"])
    return data.encode() if isinstance(data, str) else data


def assert_unknown(result, id=None):
    assert result.get("error") == "Unknown", result
    assert result["id"] == result["answer"]["id"] == (id or result["id"])
    assert len(result["id"]) == 36 and result["id"] in result["message"]
