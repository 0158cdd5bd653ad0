"""Tests of lockd_asyncio against the node in LOCKD_ADDR. TestAsyncio in asyncio_test.go runs each class."""

import asyncio
import contextlib
import http.client
import json
import multiprocessing
import os
import sys
import threading
import time
import unittest
from unittest import mock

import lockd
from lockd_asyncio import Client, ClientClosed, LockdError, LockHeld, LockLost

needs_3_11 = unittest.skipIf(sys.version_info < (3, 11), "asyncio has this from Python 3.11")
start = asyncio.ensure_future


def force_release(name):
    with contextlib.closing(http.client.HTTPConnection(os.environ["LOCKD_ADDR"])) as connection:
        path = f"/v1/namespaces/default/locks/{name}/force-release"
        connection.request("POST", path, json.dumps({"reason": "test", "lock_delay": "0s"}))
        response = connection.getresponse()
        assert response.status == 200, response.read()


async def forever(*_):
    await asyncio.Event().wait()


async def until(condition):
    while not condition():
        await asyncio.sleep(0.01)


def block_loop_until_notified(lock, lose):
    """Call lose, and block the loop until the loss of the lock is queued in it."""
    loop, notified = asyncio.get_running_loop(), threading.Event()
    call_soon = loop.call_soon_threadsafe
    with mock.patch.object(loop, "call_soon_threadsafe", lambda callback: (call_soon(callback), notified.set())):
        lose()
        notified.wait()
    assert lock.lost


class Gate:
    """Stops the threads that call it until it is opened."""

    def __init__(self):
        self.reached, self.opened = threading.Event(), threading.Event()

    def __call__(self):
        self.reached.set()
        self.opened.wait()


class Case(unittest.IsolatedAsyncioTestCase):
    ttl = 3600  # so that a lock that is left behind stays held

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.name = self._testMethodName
        self.client, self.other = Client(owner="me", ttl=self.ttl), Client(owner="other", ttl=3600)
        self.addAsyncCleanup(self.client.close)
        self.addAsyncCleanup(self.other.close)

    async def use(self, **options):
        async with self.client.lock(self.name, **options) as lock:
            return lock.token

    async def start_holder(self, body=forever):
        """Return a task that has entered a block, and awaits body there."""
        entered = asyncio.Event()

        async def hold():
            async with self.client.lock(self.name) as lock:
                entered.set()
                await body(lock)

        task = start(hold())
        await entered.wait()
        return task

    async def wait_for_queue(self, length):
        while (await self.other.state(self.name))["queue_length"] != length:
            await asyncio.sleep(0.01)

    async def assert_held(self, want):
        self.assertEqual((await self.other.state(self.name))["held"], want)

    async def assert_raises(self, kind, awaitable):
        with self.assertRaises(kind):
            await awaitable

    async def cancel_repeatedly(self, task):
        for _ in range(3):
            task.cancel()
            await asyncio.sleep(0)
        self.assertFalse(task.done())


class Locks(Case):
    async def test_holds_during_the_block(self):
        async with self.client.lock(self.name, self.name + "2") as lock:
            lock.check()
            (holder,) = (await self.client.state(self.name))["holders"]
            self.assertEqual((holder["owner"], holder["token"], len(lock.tokens)), ("me", lock.token, 2))
            await self.assert_raises(LockHeld, self.use(wait=0))
        self.assertTrue(lock.lost)
        self.assertGreater(await self.use(wait=0), lock.token)

    async def test_modes(self):
        async with self.client.lock(self.name, shared=True):
            await self.use(shared=True, wait=0)
        async with self.client.lock(self.name, limit=3, permits=2):
            await self.use(limit=3, wait=0)
            await self.assert_raises(LockHeld, self.use(limit=3, permits=2, wait=0))

    async def test_exception_releases(self):
        with self.assertRaises(KeyError):
            async with self.client.lock(self.name):
                raise KeyError
        await self.assert_held(False)

    async def test_bad_input(self):
        await self.assert_raises(ValueError, self.client.lock("jobs/").__aenter__())
        await self.assert_raises(ValueError, self.client.state("jobs/"))
        once = self.client.lock(self.name)
        async with once:
            await self.assert_raises(RuntimeError, once.__aenter__())
            await self.assert_held(True)

    async def test_unconfirmed_release_is_logged(self):
        with mock.patch.object(lockd._Release, "start", side_effect=LockdError("no node")), self.assertLogs("lockd"):
            await self.use()

    async def test_release_needs_no_new_thread(self):
        no_threads = mock.patch.object(threading.Thread, "start", side_effect=RuntimeError("can't start new thread"))
        with contextlib.ExitStack() as stack:
            async with self.client.lock(self.name):
                await asyncio.sleep(2.5 * lockd._TICK)  # until idle threads have exited
                stack.enter_context(no_threads)
        await self.assert_held(False)

    async def test_outside_a_block(self):
        lost = asyncio.Queue()
        async with await self.client.acquire(self.name):
            await self.assert_raises(LockHeld, self.client.acquire(self.name, wait=0))
        lock = await self.client.acquire(self.name, ttl=3, on_lost=lost.put)
        force_release(self.name)
        self.assertIs(await lost.get(), lock)
        await self.assert_raises(LockLost, lock.release())
        lock = await self.client.acquire(self.name, wait=0)
        await self.client.close()
        self.assertTrue(lock.lost)
        await self.assert_held(False)


def count_files():
    return len(os.listdir("/proc/self/fd"))


class Crowd(Case):
    async def test_needs_few_files_and_threads(self):
        files, threads = [], []

        async def work():
            async with self.client.lock(self.name, limit=10):
                files.append(count_files())
                threads.append(threading.active_count())

        await asyncio.gather(*(work() for _ in range(1000)))
        self.assertLess(max(files), 100)
        self.assertLess(max(threads), 10)

    async def test_waits_for_different_locks_all_reach_the_cluster(self):
        async def use(name):
            async with self.client.lock(name):
                pass

        names = [f"{self.name}{i}" for i in range(100)]
        locks = await asyncio.gather(*map(self.other.acquire, names))
        waiters = [start(use(name)) for name in names]
        for self.name in names:
            await self.wait_for_queue(1)
        self.assertLess(threading.active_count(), 10)
        await asyncio.gather(*(lock.release() for lock in locks), *waiters)

    async def test_local_queue_keeps_the_order_and_each_time_limit(self):
        async with self.other.lock(self.name):
            waiters = [start(self.use()) for _ in range(200)]
            await self.wait_for_queue(lockd._MAX_WAITS_PER_LOCK)
            with self.assertRaisesRegex(LockHeld, 'held by "other"'):
                await self.use(wait=0.05)
        tokens = await asyncio.gather(*waiters)
        # Requests that are sent at nearly the same time can overtake each other.
        for call, token in enumerate(tokens):
            self.assertLess(call, sorted(tokens).index(token) + lockd._MAX_WAITS_PER_LOCK)

    async def test_without_the_local_queue(self):
        self.client = Client(ttl=self.ttl, local_queue=False)
        async with self.client, self.other.lock(self.name):
            waiters = [start(self.use()) for _ in range(100)]
            await self.wait_for_queue(len(waiters))
            for waiter in waiters:
                waiter.cancel()
            await self.wait_for_queue(0)


class Cancelling(Case):
    async def test_wait(self):
        async with self.other.lock(self.name):
            waiter = start(self.use())
            await self.wait_for_queue(1)
            await self.assert_raises(asyncio.TimeoutError, asyncio.wait_for(waiter, 0.001))
        await self.use()

    async def test_greatest_rank_wins(self) -> None:
        async with self.other.lock(self.name):
            newer = start(self.use(rank=2))
            await self.wait_for_queue(1)
            await self.assert_raises(lockd.Superseded, start(self.use(rank=1)))
        await newer
        await self.assert_raises(lockd.Superseded, start(self.client.acquire(self.name, rank=1)))

    async def test_superseding_call_that_was_not_sent(self):
        async with self.other.lock(self.name):
            oldest = start(self.use(supersede=True))
            await self.wait_for_queue(1)
            with mock.patch("lockd._COPY_WAIT", 1):
                brief, cancelled = start(self.use(supersede=True, wait=0.05)), start(self.use(supersede=True))
                await asyncio.sleep(0)
                cancelled.cancel()
                await self.assert_raises(LockHeld, brief)
            await self.assert_raises(lockd.Superseded, oldest)

    async def test_after_each_step(self):
        for steps in range(10):
            task = start(self.use())
            for _ in range(steps):
                await asyncio.sleep(0.001)
            while not task.done():
                task.cancel()
                await asyncio.sleep(0)
            self.assertTrue(task.cancelled() or task.result())
        await self.client.close()
        await self.assert_held(False)

    async def test_at_the_moment_of_the_grant(self):
        gate, keep = Gate(), lockd.Client._keep
        with mock.patch.object(lockd.Client, "_keep", lambda *args: (keep(*args), gate())):
            task = start(self.use())
            await until(gate.reached.is_set)
        await self.cancel_repeatedly(task)
        gate.opened.set()
        await self.assert_raises(asyncio.CancelledError, task)
        await self.assert_held(False)

    async def test_during_the_release(self):
        gate, release = Gate(), lockd._Release.start
        with mock.patch.object(lockd._Release, "start", lambda job: (gate(), release(job))):
            task = start(self.use())
            await until(gate.reached.is_set)
        await self.cancel_repeatedly(task)
        gate.opened.set()
        await self.assert_raises(asyncio.CancelledError, task)
        await self.assert_held(False)

    @needs_3_11
    async def test_timeout(self):
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout, self.client.lock(self.name):
                timeout.reschedule(0)
                await forever()
        await self.assert_held(False)

    @needs_3_11
    async def test_failing_task_group(self):
        with self.assertRaises(Exception) as raised:
            async with asyncio.TaskGroup() as group:
                group.create_task(asyncio.wait_for(await self.start_holder(), None))
                group.create_task(self.use(wait=0))
        self.assertEqual([type(e) for e in raised.exception.exceptions], [LockHeld])
        await self.assert_held(False)


class Losing(Case):
    ttl = 3  # the client notices a loss after a third of it

    async def test_cancels_the_block(self):
        with self.assertRaises(LockLost) as raised:
            async with self.client.lock(self.name):
                force_release(self.name)
                await forever()
        self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)
        self.assertEqual(getattr(asyncio.current_task(), "cancelling", int)(), 0)

    async def test_is_reported_if_the_block_ignores_it(self):
        with self.assertRaises(LockLost):
            async with self.client.lock(self.name):
                force_release(self.name)
                await self.assert_raises(asyncio.CancelledError, forever())

    async def test_cancels_again_if_the_cancellation_is_swallowed(self):
        with self.assertRaises(LockLost), self.assertLogs("lockd"):
            async with self.client.lock(self.name):
                force_release(self.name)
                await self.assert_raises(asyncio.CancelledError, forever())  # as wait_for can before Python 3.12
                await forever()
        self.assertEqual(getattr(asyncio.current_task(), "cancelling", int)(), 0)

    async def test_is_logged_if_the_task_has_ended(self):
        with self.assertRaises(LockLost), self.assertLogs("lockd") as logs:
            async with contextlib.AsyncExitStack() as stack:
                await start(stack.enter_async_context(self.client.lock(self.name)))
                force_release(self.name)
                await until(lambda: logs.output)
        self.assertIn("cannot be cancelled", logs.output[0])

    async def test_in_a_blocked_loop_cancels_nothing_after_the_block(self):
        with self.assertRaises(LockLost):
            async with self.client.lock(self.name) as lock:
                block_loop_until_notified(lock, lambda: force_release(self.name))
                self.assertRaises(LockLost, lock.check)
        await self.assert_held(False)

    async def test_before_the_task_resumes(self):
        keep = lockd.Client._keep

        def keep_and_lose(client, grant, engine):
            keep(client, grant, engine)
            force_release(self.name)
            while not grant.lost:
                time.sleep(0.01)

        with mock.patch.object(lockd.Client, "_keep", keep_and_lose):
            await self.assert_raises(LockLost, self.client.lock(self.name).__aenter__())

    async def test_inner_block_does_not_consume_the_loss_of_the_outer_one(self):
        continued = False
        with self.assertRaises(LockLost):
            async with self.client.lock(self.name) as outer:
                with contextlib.suppress(LockLost):
                    async with self.client.lock(self.name + "2") as inner:
                        block_loop_until_notified(inner, lambda: force_release(self.name + "2"))
                        block_loop_until_notified(outer, lambda: force_release(self.name))
                        await forever()
                continued = True
        self.assertFalse(continued)

    @needs_3_11
    async def test_together_with_a_timeout(self):
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout, self.client.lock(self.name) as lock:
                block_loop_until_notified(lock, lambda: force_release(self.name))
                timeout.reschedule(0)
                await forever()

    @needs_3_11
    async def test_cancels_a_task_group_in_the_block(self):
        with self.assertRaises(LockLost):
            async with asyncio.timeout(None), self.client.lock(self.name), asyncio.TaskGroup() as group:
                child = group.create_task(forever())
                force_release(self.name)
        self.assertTrue(child.cancelled())


class Leading(Case):
    ttl = 3

    async def test_continues_until_it_fails_as_the_leader(self):
        tokens = []

        async def lead(lock):
            tokens.append(lock.token)
            if len(tokens) == 1:
                force_release(self.name)
                try:
                    await forever()
                finally:
                    raise OSError("a consequence of the loss")
            if len(tokens) == 3:
                raise KeyError

        with self.assertLogs("lockd") as logs:
            await self.assert_raises(KeyError, self.client.lead(self.name, lead))
        self.assertIn("a consequence of the loss", logs.output[0])
        self.assertEqual(tokens, sorted(set(tokens)))
        await self.assert_held(False)

    async def test_continues_after_a_loss_before_the_function_has_begun(self):
        grants, notify_of_loss = [], lockd._Grant.notify_of_loss

        def lose_the_first(grant, *args, **options):
            grants.append(grant)
            if len(grants) == 1:
                force_release(self.name)
                while not grant.lost:
                    time.sleep(0.01)
            notify_of_loss(grant, *args, **options)

        async def lead(lock):
            raise KeyError(lock.token)

        with mock.patch("lockd._Grant.notify_of_loss", lose_the_first), self.assertRaises(KeyError) as raised:
            await self.client.lead(self.name, lead)
        self.assertGreater(raised.exception.args[0], grants[0].tokens[0])

    async def test_pauses_if_the_function_keeps_returning(self):
        starts = []

        async def lead(_):
            starts.append(time.monotonic())
            if len(starts) == 4:
                raise KeyError

        with mock.patch("lockd._BRIEF_TERM", 3600), self.assertLogs("lockd") as logs:
            await self.assert_raises(KeyError, self.client.lead(self.name, lead))
        self.assertGreater(starts[3] - starts[2], 0.9)
        self.assertIn("keeps returning immediately", *logs.output)

    async def test_cancelled_together_with_a_loss(self):
        async def lead(lock):
            block_loop_until_notified(lock, lambda: force_release(self.name))
            task.cancel()
            await forever()

        task = start(self.client.lead(self.name, lead))
        await self.assert_raises(asyncio.CancelledError, task)
        await self.assert_held(False)


class Closing(Case):
    async def test_releases_only_after_the_block_has_ended(self):
        cleaning_up, cleaned_up = asyncio.Event(), asyncio.Event()

        async def work(lock):
            try:
                await forever()
            finally:
                cleaning_up.set()
                await cleaned_up.wait()
                lock.check()

        holder = await self.start_holder(work)
        waiter, candidate = start(self.use()), start(self.client.lead(self.name, forever))
        await self.wait_for_queue(2)
        with mock.patch("lockd_asyncio._PAUSE_AFTER_CLOSE", 3600):
            closing = start(self.client.close())
            await cleaning_up.wait()
        await self.assert_raises(ClientClosed, waiter)
        await candidate
        await self.assert_held(True)
        cleaned_up.set()
        await closing
        await self.assert_held(False)
        with self.assertRaisesRegex(LockLost, "the client was closed"):
            await holder
        await self.assert_raises(ClientClosed, self.use())
        await self.assert_raises(ClientClosed, self.client.state(self.name))

    async def test_cancels_again_if_the_cancellation_is_swallowed(self):
        async def work(_):
            await self.assert_raises(asyncio.CancelledError, forever())
            await forever()

        holder = await self.start_holder(work)
        with mock.patch("lockd_asyncio._PAUSE_AFTER_CLOSE", 0.01):
            await self.client.close()
        await self.assert_raises(LockLost, holder)

    async def test_stops_the_leader(self):
        leading = asyncio.Event()
        task = start(self.client.lead(self.name, lambda _: forever(leading.set())))
        await leading.wait()
        await self.client.close()
        await task
        await self.assert_raises(ClientClosed, self.client.lead(self.name, forever))
        await self.assert_held(False)

    async def test_after_a_fork_leaves_the_parent_its_locks(self):
        async with self.client.lock(self.name):
            child = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(self.client.close()))
            child.start()
            child.join()
            self.assertEqual(child.exitcode, 0)
            await self.assert_held(True)

    async def test_in_a_block(self):
        with self.assertRaises(LockLost):
            async with self.client.lock(self.name):
                await self.client.close()
                await forever()
        await self.assert_held(False)


if __name__ == "__main__":
    unittest.main()
