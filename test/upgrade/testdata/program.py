"""A program for the Python client of v0.3.0. Arguments: the client's directory, and the URL of a node."""

import importlib
import sys

sys.path.insert(0, sys.argv[1])
lockd = importlib.import_module("lockd")

with lockd.Client(sys.argv[2], owner="ann") as ann, lockd.Client(sys.argv[2], owner="bob") as bob:
    with ann.lock("py/a", "other/b") as both:
        first_token = both.tokens[0]
        assert bob.state("py/a")["holders"][0]["token"] == first_token
        try:
            with bob.lock("py/a", wait=0):
                sys.exit("py/a has two holders")
        except lockd.LockHeld as held:
            assert held.holders[0]["owner"] == "ann"
    with bob.lock("py/a", supersede=True) as later:
        assert later.token > first_token
    with ann.lock("py/a", shared=True), bob.lock("py/a", shared=True):
        assert len(ann.state("py/a")["holders"]) == 2
    with ann.lock("py/gpu", pool=["x", "y"]) as one, bob.lock("py/gpu", pool=["x", "y"]) as two:
        assert {one.resource, two.resource} == {"x", "y"}
