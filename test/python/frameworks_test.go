//go:build python

package python_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// In each of Debian's servers, a request holds a lock for longer than its TTL while a rival waits for it.
func TestFrameworks(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	const (
		gunicorn = "/usr/bin/gunicorn --bind fd://3 framework_app "
		uwsgi    = "/usr/bin/uwsgi_python3 --master --need-app --http-socket fd://3 --module framework_app "
	)
	for name, command := range map[string]string{
		"gunicorn-sync":            gunicorn,
		"gunicorn-sync-preload":    gunicorn + "--preload",
		"gunicorn-threads":         gunicorn + "--threads 2",
		"gunicorn-threads-preload": gunicorn + "--threads 2 --preload",
		"gunicorn-gevent":          gunicorn + "-k gevent",
		"gunicorn-gevent-preload":  gunicorn + "-k gevent --preload",
		"uwsgi":                    uwsgi,
		"uwsgi-threads":            uwsgi + "--enable-threads",
		"fastapi":                  "/usr/bin/python3 -m uvicorn --fd 3 --factory framework_app:create_fastapi",
		"celery":                   "/usr/bin/python3 framework_app.py",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := n.startFramework(t, "frameworks/"+name, strings.Fields(command))
			resp, err := (&http.Client{Timeout: testTimeout}).Get("http://" + addr)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "kept" {
				t.Errorf("the response is %q, %v; want \"kept\"", body, err)
			}
		})
	}
}

// The greenlets of a thread in gevent's pool run only while that thread waits.
func TestGeventThreadPool(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", "-B", "-c", `
from gevent import get_hub, monkey, threadpool
monkey.patch_all()
import lockd, os
client = lockd.Client(ttl=4)
work = lambda: client.lock("gevent/a").release()
get_hub().threadpool.apply(work)
with client.lock("gevent/b") as lock:
    get_hub().threadpool.apply(work)
    lock.wait_lost(5)

    # A pool replaces threads that were idle. Their files must not add up.
    files = []
    for _ in range(20):
        pool = threadpool.ThreadPool(1)
        pool.apply(work)
        pool.kill()
        files.append(len(os.listdir("/dev/fd")))
    assert min(files[10:]) < files[0] + 20, files
`)
	cmd.Dir, cmd.Env = n.moduleDir, append(os.Environ(), "LOCKD_ADDR="+n.Addr())
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}

// startFramework starts a server with a listening socket as descriptor 3, and returns the socket's address.
func (n *testNode) startFramework(t *testing.T, lock string, command []string) string {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	socket, err := listener.File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = "testdata"
	cmd.Env = append(os.Environ(),
		"LOCKD_ADDR="+n.Addr(), "LOCK_NAME="+lock, "PYTHONPATH="+n.moduleDir, "PYTHONDONTWRITEBYTECODE=1")
	cmd.Stderr = t.Output()
	cmd.ExtraFiles = []*os.File{socket}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // with its workers
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // reports the kill
	return listener.Addr().String()
}
