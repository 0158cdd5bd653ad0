"""Takes a lock with python-consul, which reads the node's address and the token from its variables."""
import sys

import consul

key, *options = sys.argv[1:]
client = consul.Consul()
if "--token-for-sessions" in options:
    client.http.session.params = {"token": client.token}

first, second = client.session.create(name="first", ttl=3600), client.session.create(name="second", ttl=3600)
assert client.kv.put(key, "one", acquire=first) is True
assert client.kv.put(key, "two", acquire=second) is False
index, entry = client.kv.get(key)
assert (entry["Session"], entry["Value"]) == (first, b"one"), entry
assert client.session.renew(first)["Name"] == "first"

try:
    client.kv.put(key, "two", acquire=second, dc="west")
except consul.base.BadRequest as error:
    assert "remove the parameter dc" in str(error), error
else:
    raise AssertionError("another datacenter was served")

assert client.kv.put(key, None, release=first) is True
assert client.kv.get(key, index=index)[1] is None
assert client.kv.put(key, "two", acquire=second, dc="dc1") is True
assert client.kv.get(key)[1]["LockIndex"] > entry["LockIndex"]
for session in first, second:
    assert client.session.destroy(session) is True
    assert client.session.info(session)[1] is None
