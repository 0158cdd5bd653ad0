//go:build curl && slow

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// exampleCluster is a secured cluster for the examples of docs/any-language.md.
type exampleCluster struct {
	*securedCluster
	leader *proc.Node // of the namespace jobs, at the start
	token  string
}

func startExampleCluster(t *testing.T) *exampleCluster {
	// With one data group, all locks have the same leader.
	c := &exampleCluster{securedCluster: startSecuredCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})}
	c.token, _ = c.newToken("examples", "lock:jobs/*", "lock:hosts/*")
	c.leader = c.awaitLeader("jobs")
	return c
}

// ask sends a request as the admin to a node that the tests do not kill, until the response is no error of the server.
func (c *exampleCluster) ask(t *testing.T, r lockclient.Request) (response proc.Response) {
	t.Helper()
	proc.Eventually(t, proc.Patience, "a response to "+r.Path, func() bool {
		response = proc.SendAs(t.Context(), c.adminToken, c.OtherNodes(c.leader)[0].URL, r)
		return response.StatusCode != 0 && response.StatusCode < 500
	})
	return response
}

// exampleSite is a directory with the files of an example, and a lock of its own. It is first in the PATH.
type exampleSite struct {
	t               *testing.T
	cluster         *exampleCluster
	name, dir, lock string
	hasOneAddress   bool
	// losesFirstResponses makes the gateways of later runs lose the first response on each route.
	losesFirstResponses bool
	runs                int
}

func (c *exampleCluster) newSite(t *testing.T, e example, scenario string) *exampleSite {
	s := &exampleSite{t: t, cluster: c, name: e.name + "-" + scenario, dir: t.TempDir(), hasOneAddress: e.hasOneAddress}
	s.lock = strings.ReplaceAll(e.lock, "$NAME", s.name)
	for name, text := range e.files {
		s.write(name, strings.ReplaceAll(text, "@NAME@", s.name))
	}
	s.write("token", c.token+"\n")
	s.write("log", "")
	s.require(os.Symlink(proc.BuildBinary(t), filepath.Join(s.dir, "lockd")))
	// A wrapper that the test can replace. The shell remembers where it has found a command.
	curl, err := exec.LookPath("curl")
	s.require(err)
	s.write("curl", "#!/bin/sh\nexec "+curl+` "$@"`+"\n")
	return s
}

func (s *exampleSite) require(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", s.name, err)
	}
}

// write replaces a file atomically with one that can be executed.
func (s *exampleSite) write(name, text string) {
	s.t.Helper()
	// A process that another test forks now would inherit the open file, which then cannot be executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	file := filepath.Join(s.dir, name)
	s.require(os.WriteFile(file+".new", []byte(text), 0o700))
	s.require(os.Rename(file+".new", file))
}

func (s *exampleSite) read(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	s.require(err)
	return string(text)
}

// tokens returns the log of the work.
func (s *exampleSite) tokens() (tokens []int) {
	s.t.Helper()
	for _, word := range strings.Fields(s.read("log")) {
		token, err := strconv.Atoi(word)
		s.require(err)
		tokens = append(tokens, token)
	}
	return tokens
}

// hasWorked may be called from any goroutine.
func (s *exampleSite) hasWorked() bool {
	info, err := os.Stat(filepath.Join(s.dir, "log"))
	if err != nil {
		s.t.Error(err)
	}
	return err == nil && info.Size() > 0
}

func (s *exampleSite) awaitWork() {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, s.name+" works", s.hasWorked)
}

// wantHolders checks that so many holders have worked, one after the other.
func (s *exampleSite) wantHolders(count int) {
	s.t.Helper()
	if turns := slices.Compact(s.tokens()); len(turns) != count || !slices.IsSorted(turns) {
		s.t.Errorf("%s: the work had the tokens %v, want %d in ascending order", s.name, turns, count)
	}
}

func (s *exampleSite) path() string {
	namespace, name, _ := strings.Cut(s.lock, "/")
	return lockPath(namespace, url.PathEscape(name))
}

func (s *exampleSite) state() proc.Response {
	s.t.Helper()
	return s.cluster.ask(s.t, lockclient.Request{Method: "GET", Path: s.path()}).RequireStatus(s.t, 200)
}

func (s *exampleSite) awaitQueue(length int64) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, s.name+" has a waiter", func() bool {
		return s.state().NumberField("queue_length") == length
	})
}

func (s *exampleSite) wantFree() {
	s.t.Helper()
	if state := s.state(); state.Body["held"] != false || state.NumberField("queue_length") != 0 {
		s.t.Errorf("%s is not free: %v", s.lock, state.Body)
	}
}

// wantHistory checks how the lock's holds have ended, newest first, such as "released 3" or "forced".
func (s *exampleSite) wantHistory(want ...string) {
	s.t.Helper()
	history := s.cluster.ask(s.t, lockclient.Request{Method: "GET", Path: s.path() + "/history"}).RequireStatus(s.t, 200)
	var got []string
	for _, element := range history.Body["holds"].([]any) {
		hold := element.(map[string]any)
		end := fmt.Sprint(hold["end"])
		if status, isReported := hold["exit_status"]; isReported {
			end += fmt.Sprint(" ", status)
		}
		got = append(got, end)
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("%s has the history %q, want %q", s.lock, got, want)
	}
}

// processes returns the live processes that the site's runs have started, in any session.
func (s *exampleSite) processes() procfs.Procs {
	all, err := procfs.AllProcs()
	s.require(err)
	return slices.DeleteFunc(all, func(p procfs.Proc) bool {
		environment, err := p.Environ() // fails if the process has exited
		return err != nil || !slices.Contains(environment, "SITE="+s.dir)
	})
}

// wantNoWork checks that shellWork, which never ends by itself, has been killed.
func (s *exampleSite) wantNoWork() {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, s.name+" has no processes", func() bool { return len(s.processes()) == 0 })
}

// exampleRun is a process at a site, which reaches the cluster through its own gateway.
type exampleRun struct {
	site    *exampleSite
	command string
	name    string
	gateway *exampleGateway
	cmd     *exec.Cmd
	exited  chan struct{}
}

func (s *exampleSite) start(command string, env ...string) *exampleRun {
	s.t.Helper()
	s.runs++
	r := &exampleRun{site: s, command: command, name: fmt.Sprint("run", s.runs), exited: make(chan struct{})}
	r.gateway = &exampleGateway{site: s, losesFirstResponses: s.losesFirstResponses}
	// The leader comes first, so that its death forces the example to try another node.
	nodes := append([]*proc.Node{s.cluster.leader}, s.cluster.OtherNodes(s.cluster.leader)...)
	var urls []string
	if s.hasOneAddress {
		urls = append(urls, r.gateway.listen(nodes...))
	} else {
		for _, n := range nodes {
			urls = append(urls, r.gateway.listen(n))
		}
	}
	output, err := os.Create(filepath.Join(s.dir, r.name+".out"))
	s.require(err)
	defer output.Close()
	r.cmd = exec.Command("sh", "-c", "exec "+command)
	r.cmd.Dir, r.cmd.Stdout, r.cmd.Stderr = s.dir, output, output
	r.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	r.cmd.Env = append(env, "PATH="+s.dir+":"+os.Getenv("PATH"), "HOME="+s.dir, "SITE="+s.dir, "NAME="+s.name,
		"DONE="+filepath.Join(s.dir, r.name+".done"), "LOCKD_ADDR="+strings.Join(urls, ","),
		"LOCKD_TOKEN_FILE="+filepath.Join(s.dir, "token"), "LOCKD_IGNORE_LEADER_HINTS=1")
	s.require(r.cmd.Start())
	go func() {
		_ = r.cmd.Wait() // ProcessState has the result
		close(r.exited)
	}()
	s.t.Cleanup(r.stop)
	return r
}

// stop kills all processes of the site.
func (r *exampleRun) stop() {
	s := r.site
	proc.Eventually(s.t, proc.Patience, "the processes of "+s.name+" are gone", func() bool {
		left := s.processes()
		for _, p := range left {
			if err := syscall.Kill(p.PID, syscall.SIGKILL); !errors.Is(err, syscall.ESRCH) {
				s.require(err)
			}
		}
		return len(left) == 0
	})
	<-r.exited
	if s.t.Failed() {
		s.t.Logf("%s, %s: %v\n%s", s.name, r.name, r.cmd.ProcessState, r.output())
	}
}

func (r *exampleRun) output() string { return r.site.read(r.name + ".out") }

// finish lets the work end after its current step, or after the first.
func (r *exampleRun) finish() { r.site.write(r.name+".done", "") }

// signalGroup signals the process group, as a terminal does.
func (r *exampleRun) signalGroup(signal syscall.Signal) {
	r.site.require(syscall.Kill(-r.cmd.Process.Pid, signal))
}

func (r *exampleRun) awaitExit() int {
	r.site.t.Helper()
	select {
	case <-r.exited:
	case <-time.After(proc.Patience):
		r.site.t.Fatalf("%s, %s does not exit", r.site.name, r.name)
	}
	return r.cmd.ProcessState.ExitCode()
}

func (r *exampleRun) wantExit(want int) {
	r.site.t.Helper()
	if got := r.awaitExit(); got != want {
		r.site.t.Errorf("%s, %s exits with %d, want %d", r.site.name, r.name, got, want)
	}
}

func (r *exampleRun) wantSilentExit(want int) {
	r.site.t.Helper()
	r.wantExit(want)
	if output := r.output(); output != "" {
		r.site.t.Errorf("%s, %s prints %q", r.site.name, r.name, output)
	}
}

func (r *exampleRun) wantFailure(status int, message string) {
	r.site.t.Helper()
	r.wantExit(status)
	if output := r.output(); !strings.Contains(output, message) {
		r.site.t.Errorf("%s, %s prints %q, want %q", r.site.name, r.name, output, message)
	}
}

// exampleGateway passes requests on to the nodes, and checks that their secrets are in no URL and no process's
// arguments. The sender is still running at that moment.
type exampleGateway struct {
	site                *exampleSite
	isCut               atomic.Bool // once the work has begun, requests get no response
	requests            atomic.Int64
	keepalives          atomic.Int64
	renewedSecret       atomic.Value // of the latest keepalive
	losesFirstResponses bool
	lostResponses       sync.Map // bodies, by the last element of the route
}

// listen returns a URL whose requests go to the nodes in turn. A dead node looks like a broken connection.
func (g *exampleGateway) listen(nodes ...*proc.Node) string {
	var requests atomic.Int64
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			node := nodes[int(requests.Add(1)-1)%len(nodes)]
			r.Out.URL.Scheme, r.Out.URL.Host = "http", strings.TrimPrefix(node.URL, "http://")
		},
		ModifyResponse: g.loseResponse,
		ErrorHandler:   func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		ErrorLog:       log.New(g.site.t.Output(), "", 0),
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler) // the sender was killed
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		g.checkSecrets(r, body)
		g.requests.Add(1)
		if path.Base(r.URL.Path) == "keepalive" {
			g.renewedSecret.Store(string(leaseInBody.Find(body)))
			g.keepalives.Add(1)
		}
		if g.isCut.Load() && g.site.hasWorked() {
			<-r.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	g.site.t.Cleanup(server.Close)
	return server.URL
}

func (g *exampleGateway) loseResponse(response *http.Response) error {
	route := path.Base(response.Request.URL.Path)
	if _, wasLost := g.lostResponses.Load(route); wasLost || !g.losesFirstResponses {
		return nil
	}
	body, err := io.ReadAll(response.Body)
	g.lostResponses.Store(route, string(body))
	return errors.Join(err, errors.New("the response is lost"))
}

var leaseInBody = regexp.MustCompile(`"lease": ?"([^"]+)"`)

func (g *exampleGateway) checkSecrets(r *http.Request, body []byte) {
	secrets := map[string]string{"access token": g.site.cluster.token, "key": r.Header.Get("Idempotency-Key")}
	if match := leaseInBody.FindSubmatch(body); match != nil {
		secrets["lease"] = string(match[1])
	}
	public := []string{r.URL.String()}
	all, err := procfs.AllProcs()
	if err != nil {
		g.site.t.Error(err)
	}
	for _, p := range all {
		if arguments, err := p.CmdLine(); err == nil { // or it has exited
			public = append(public, strings.Join(arguments, " "))
		}
	}
	for name, secret := range secrets {
		for _, text := range public {
			if secret != "" && strings.Contains(text, secret) {
				g.site.t.Errorf("%s: the %s is visible in %q", g.site.name, name, text)
			}
		}
	}
}
