"""Hands a lock over between two coordinators of tooz, at the given URL."""
import sys

import tooz
from tooz import coordination

first, second = (coordination.get_coordinator(sys.argv[1], name) for name in (b"first", b"second"))
first.start()
second.start()
held, wanted = first.get_lock(b"nightly"), second.get_lock(b"nightly")
with held:
    assert wanted.acquire(blocking=False) is False
    assert first.heartbeat() > 0
assert wanted.acquire() is True
assert wanted.release() is True

try:
    first.create_group(b"workers").get()
except tooz.ToozError as error:
    assert "lockd stores no keys" in str(error), error
else:
    raise AssertionError("a group was created")

first.stop()
second.stop()
