//go:build wine

package wine

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// worker is the connection of a grandchild of lockd.exe, which writes whenever the test asks it to.
type worker struct {
	t    *testing.T
	conn net.Conn
}

// startWorker starts lockd run with a job of the given mode, and returns when its worker has written once.
func startWorker(t *testing.T, url, name, mode string, flags ...string) (*program, worker) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer l.Close()
	must(t, l.SetDeadline(time.Now().Add(proc.Patience)))
	job := []string{name, "--", jobExe, mode, l.Addr().String()}
	run := start(t, url, slices.Concat([]string{lockdExe, "run"}, flags, job)...)
	conn, err := l.Accept()
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	w := worker{t, conn}
	if !w.writes() {
		t.Fatal("the worker does not write under the lock")
	}
	return run, w
}

// writes reports whether the worker makes one more write. Only a closed connection counts as a no.
func (w worker) writes() bool {
	w.t.Helper()
	must(w.t, w.conn.SetDeadline(time.Now().Add(proc.Patience)))
	_, err := w.conn.Write([]byte{1})
	if err == nil {
		_, err = w.conn.Read(make([]byte, 1))
	}
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		return false
	}
	must(w.t, err)
	return true
}

// wantNoLateWrite becomes the next holder of the lock.
func (w worker) wantNoLateWrite(url, name string) {
	w.t.Helper()
	acquire(w.t, url, name)
	if w.writes() {
		w.t.Fatal("the worker writes beside the next holder")
	}
}

// startProxy returns the URL of a proxy for a node. After cutOff, its requests get no response.
func startProxy(t *testing.T, url string) (proxyURL string, cutOff func()) {
	var isCutOff atomic.Bool
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", strings.TrimPrefix(url, "http://")
	}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isCutOff.Load() {
			<-t.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL, func() { isCutOff.Store(true) }
}

func TestGrandchildMakesNoLateWrite(t *testing.T) {
	url := startCluster(t)
	t.Run("outage", func(t *testing.T) {
		proxy, cutOff := startProxy(t, url)
		run, w := startWorker(t, proxy, "w/outage", "tree", "--ttl=6s")
		cutOff()
		w.wantNoLateWrite(url, "w/outage")
		run.wantExit(124)
	})
	t.Run("take", func(t *testing.T) {
		run, w := startWorker(t, url, "w/take", "tree", "--ttl=6s")
		lockd(t, url, 0, "take", "w/take", "--reason", "a test")
		w.wantNoLateWrite(url, "w/take")
		run.wantExit(124)
	})
	// The long TTLs show that the lock was released, and has not expired.
	t.Run("max-time", func(t *testing.T) {
		run, w := startWorker(t, url, "w/max-time", "tree", "--ttl=1h", "--max-time=5s", "--grace=1s")
		w.wantNoLateWrite(url, "w/max-time")
		run.wantExit(123)
		wantText(t, lockd(t, url, 0, "history", "w/max-time"), "--max-time")
	})
	t.Run("exit of the command", func(t *testing.T) {
		run, w := startWorker(t, url, "w/orphan", "orphan", "--ttl=1h", "--grace=3s")
		w.wantNoLateWrite(url, "w/orphan")
		run.wantExit(143)
		wantText(t, run.stderr.String(), "job.exe")
	})
	t.Run("Ctrl-C", func(t *testing.T) {
		run, w := startWorker(t, url, "w/interrupt", "tree", "--ttl=1h", "--grace=1s")
		must(t, run.Process.Signal(syscall.SIGINT))
		w.wantNoLateWrite(url, "w/interrupt")
		wantText(t, lockd(t, url, 0, "history", "w/interrupt"), "Ctrl-C")
	})
	t.Run("death of lockd.exe", func(t *testing.T) {
		run, w := startWorker(t, url, "w/death", "tree", "--ttl=6s")
		must(t, run.Process.Kill())
		w.wantNoLateWrite(url, "w/death")
	})
}

// These cases also show that the test above can see a late write, and that wine itself stops no worker.
func TestGrandchildSurvives(t *testing.T) {
	url := startCluster(t)
	t.Run("--close", func(t *testing.T) {
		run, w := startWorker(t, url, "w/close", "orphan", "--close")
		run.wantExit(0)
		acquire(t, url, "w/close")
		if !w.writes() {
			t.Error("the daemon has died with lockd.exe")
		}
	})
	t.Run("while lockd.exe is suspended", func(t *testing.T) {
		run, w := startWorker(t, url, "w/suspended", "tree", "--ttl=6s")
		must(t, run.Process.Signal(syscall.SIGSTOP))
		acquire(t, url, "w/suspended")
		if !w.writes() {
			t.Error("the worker was stopped, although docs/install.md says that there is no watchdog")
		}
		must(t, run.Process.Signal(syscall.SIGCONT))
		run.wantExit(124)
		if w.writes() {
			t.Error("the worker has outlived lockd.exe")
		}
	})
}

func TestExitStatusesOfRun(t *testing.T) {
	url := startCluster(t)
	output := lockd(t, url, 7, "run", "w/a", "--", jobExe, "exit", "7", `a "b" c`, "ü")
	if !regexp.MustCompile(`^[1-9]\d* \["a \\"b\\" c" "ü"\]\n$`).MatchString(output) {
		t.Errorf("the command has printed %q, want its token and arguments", output)
	}
	wantText(t, lockd(t, url, 0, "history", "w/a", "--output=json"), `"exit_status": 7`)
	lockd(t, url, 0, "run", "-n", "w/a", "--", jobExe, "exit", "0")
	wantText(t, lockd(t, url, 0, "history", "w/a", "--output=json"), `"exit_status": 0`)

	// Wine shows this exit code as 1. The history must not take its low byte for a success.
	lockd(t, url, 1, "run", "w/wide", "--", jobExe, "exit", "256")
	wantText(t, lockd(t, url, 0, "history", "w/wide", "--output=json"), `"exit_status": 255`)

	script := filepath.Join(t.TempDir(), "job.cmd")
	must(t, os.WriteFile(script, []byte("@exit /b 3\r\n"), 0o600))
	lockd(t, url, 3, "run", "w/a", "--", windowsPath(script))
	lockd(t, url, 127, "run", "w/a", "--", "missing")

	nested := start(t, url, lockdExe, "run", "w/a", "--", lockdExe, "run", "w/a", "--", jobExe, "exit", "0")
	nested.wantExit(75)
	wantText(t, nested.stderr.String(), "nested runs need Linux")

	acquire(t, url, "w/a")
	lockd(t, url, 75, "run", "-n", "w/a", "--", jobExe, "exit", "0")
}

func TestArgumentsOfABatchFileStayText(t *testing.T) {
	url := startCluster(t)
	script := filepath.Join(t.TempDir(), "my job.BAT")
	must(t, os.WriteFile(script, []byte("@"+windowsPath(jobExe)+" exit 0 %*\r\n"), 0o600))
	args := []string{"plain", "x&echo", "a|b", "a<b", "a^b", "k=v", "a b", "", "(!PATH!)", `C:\my dir\`}
	output := lockd(t, url, 0, append([]string{"run", "w/a", "--", windowsPath(script)}, args...)...)
	if want := fmt.Sprintf(" %q\n", args); !strings.HasSuffix(output, want) {
		t.Errorf("the script has received %s, want%s", output, want)
	}

	acquire(t, url, "w/a") // the refusal comes before the wait
	for _, arg := range []string{"%PATH%", `a"&echo`, "a\nb"} {
		for _, path := range []string{windowsPath(script), windowsPath(script) + "."} {
			refused := start(t, url, lockdExe, "run", "w/a", "--", path, arg)
			refused.wantExit(126)
			wantText(t, refused.stderr.String(), "word 2 of the command")
		}
	}
}

func windowsPath(path string) string { return "Z:" + strings.ReplaceAll(path, "/", `\`) }
