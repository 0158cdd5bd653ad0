"""The application of TestFrameworks. As a program, it sends itself one Celery task."""

import os
import sys
import time

import lockd

TTL = 4
NAME = os.environ["LOCK_NAME"]
client = lockd.Client(ttl=TTL)
# With preloading, the master holds this lock when it forks.
startup_lock = client.lock(NAME + "-startup")
# uWSGI forks without resetting the GIL. If any thread waits for it at that moment, the worker hangs, with or without
# lockd. So let the client's new threads go to sleep first.
while "uwsgi" in sys.modules:
    time.sleep(0.05)
    if all(frame.f_code.co_name in ("select", "<module>") for frame in sys._current_frames().values()):
        break


def outlast_rival(lock, **terms):
    try:
        lockd.Client().lock(NAME, wait=TTL + 1, **terms)
    except lockd.LockHeld:
        lock.check()
        return "kept"
    return "two holders"


def work():
    with client.lock(NAME) as lock:
        return outlast_rival(lock)


def application(environ, start_response):
    result = work()
    start_response("200 OK", [("Content-Length", str(len(result)))])
    return [result.encode()]


def create_fastapi():
    from fastapi import Depends, FastAPI, Response

    app, mutex = FastAPI(), client.mutex(NAME, limit=1)

    def slot():
        with mutex as lock:
            yield lock

    @app.get("/")
    def handle(lock=Depends(slot)):
        return Response(outlast_rival(lock, limit=1))

    return app


def run_celery():
    """Run a prefork worker. Its one task responds to the test's request."""
    import socket
    from celery import Celery

    app = Celery(broker="memory://")

    @app.task(name="respond")
    def respond():
        listener = socket.socket(fileno=3)
        listener.setblocking(True)
        with listener.accept()[0] as connection:
            connection.recv(65536)
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + work().encode())

    respond.delay()
    app.worker_main(["worker", "--pool=prefork", "--concurrency=1", "--without-mingle", "--without-gossip"])


if __name__ == "__main__":
    run_celery()
