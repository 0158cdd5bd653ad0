//go:build upgrade

package compat

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// scriptRun is one run of a script with one binary.
type scriptRun struct {
	t           *testing.T
	binary, dir string
	client      *http.Client
	addresses   map[string]string // by name
	results     map[string]result // by label
	processes   map[string]*process
	requests    map[string]chan result // those in the background
}

// role says what it means that a step does not meet its expectation.
type role int

const (
	lastRelease role = iota // the script is wrong: a mistyped step would fail alike everywhere, and compare nothing
	currentTree             // the comparison reports it
)

// runScript returns the facts that a script observes.
func runScript(t *testing.T, binary string, s script, role role) facts {
	r := &scriptRun{
		t: t, binary: binary, dir: t.TempDir(),
		client:    &http.Client{Timeout: patience, Transport: &http.Transport{}},
		addresses: make(map[string]string), results: make(map[string]result),
		processes: make(map[string]*process), requests: make(map[string]chan result),
	}
	observed := facts{}
	for _, step := range s.steps {
		expectation := r.expand(step.label, step.expectation)
		var action []string
		for _, word := range step.action {
			action = append(action, r.expand(step.label, word))
		}
		// The release shows some fields only if its run is slow enough. The current tree waits for them, or they would
		// count as removed.
		if action[0] == "settle" {
			if role == currentTree {
				r.await(step.label, expectation, action[1:])
			}
			continue
		}
		if role == currentTree && step.label == "metrics" {
			r.awaitLateMetrics(expectation, action)
		}
		res := r.perform(step.label, expectation, action)
		r.results[step.label] = res
		if expectation == "-" {
			continue
		}
		if role == lastRelease && !res.meets(expectation) {
			t.Errorf("%s: got %d, want %s\n%.2000s%s", step.label, res.status, expectation, res.text, res.stderr)
			continue
		}
		// An expectation can relate volatile values, such as the tokens of two grants.
		observed[step.label+" meets "+step.expectation] = fmt.Sprint(res.meets(expectation))
		observed.addResult(step.label, res)
	}
	r.replaceRandomValues(observed, s)
	return observed
}

var leaseID = regexp.MustCompile(`\b[0-9a-v]{32}\b|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b`)

// replaceRandomValues replaces addresses by their names, and the ids of leases and sessions by the label of the step
// that returned them first.
func (r *scriptRun) replaceRandomValues(observed facts, s script) {
	pairs := []string{r.dir, "<dir>"}
	for name, address := range r.addresses {
		pairs = append(pairs, address, "<"+name+">")
	}
	for _, step := range s.steps {
		for _, id := range leaseID.FindAllString(r.results[step.label].text, -1) {
			pairs = append(pairs, id, "<lease of "+step.label+">")
		}
	}
	replacer := strings.NewReplacer(pairs...)
	for name, value := range observed {
		observed[name] = leaseID.ReplaceAllString(replacer.Replace(value), "<lease>")
	}
}

var reference = regexp.MustCompile(`\$\{[^}]+\}`)

// expand replaces ${@NAME} by a free address, and ${LABEL.FIELD} by a part of an earlier result.
func (r *scriptRun) expand(label, word string) string {
	return reference.ReplaceAllStringFunc(word, func(ref string) string {
		ref = ref[2 : len(ref)-1]
		if name, isAddress := strings.CutPrefix(ref, "@"); isAddress {
			return r.address(name)
		}
		source, path, _ := strings.Cut(ref, ".")
		res, hasRun := r.results[source]
		value, exists := res.field(path)
		if !hasRun || !exists {
			r.t.Fatalf("%s needs %s, but %s returned %d %s%s", label, ref, source, res.status, res.text, res.stderr)
		}
		return value
	})
}

func (r *scriptRun) address(name string) string {
	if r.addresses[name] == "" {
		r.addresses[name] = proc.FreeAddress(r.t)
	}
	return r.addresses[name]
}

func (r *scriptRun) perform(label, expectation string, action []string) result {
	verb, args := action[0], action[1:]
	switch verb {
	case "GET", "HEAD", "POST", "PUT", "DELETE":
		return r.send(r.newRequest(action), expectation)
	case "await":
		return r.await(label, expectation, args)
	case "start":
		r.start(label, args)
	case "stop":
		r.processes[args[0]].signal(syscall.SIGTERM)
		return r.processes[args[0]].wait()
	case "join":
		if response, isRequest := r.requests[args[0]]; isRequest {
			return <-response
		}
		return r.processes[args[0]].wait()
	case "read":
		return textResult(readFile(r.t, filepath.Join(r.dir, args[0])))
	case "audit":
		return auditResult(readFile(r.t, filepath.Join(r.dir, args[0])))
	case "write":
		if err := os.WriteFile(filepath.Join(r.dir, args[0]), []byte(strings.Join(args[1:], "\n")), 0o600); err != nil {
			r.t.Fatal(err)
		}
	case "trust":
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM([]byte(readFile(r.t, filepath.Join(r.dir, args[0])))) {
			r.t.Fatalf("%s: %s has no certificate", label, args[0])
		}
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
		r.client = &http.Client{Timeout: patience, Transport: transport}
	default:
		return r.startCommand(label, action).wait()
	}
	return result{}
}

// awaitLateMetrics retries a scrape until it has the metrics that appear only seconds after a start: those of a
// leader's first census, and the tolerance. Otherwise they would count as removed whenever the current tree runs
// a script faster than a release.
func (r *scriptRun) awaitLateMetrics(expectation string, scrape []string) {
	proc.Eventually(r.t, patience, "lockd_oldest_hold_seconds and lockd_tolerated_failures are exported", func() bool {
		text := r.perform("metrics", expectation, scrape).text
		return strings.Contains(text, "\nlockd_oldest_hold_seconds{") &&
			strings.Contains(text, "\nlockd_tolerated_failures")
	})
}

// await retries an action until its result meets the expectation.
func (r *scriptRun) await(label, expectation string, action []string) result {
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		res := r.perform(label, expectation, action)
		if res.meets(expectation) {
			return res
		}
		if time.Now().After(deadline) {
			for name, p := range r.processes {
				r.t.Logf("%s:\n%.4000s", name, readFile(r.t, p.output+".err"))
			}
			r.t.Fatalf("%s: got %d, want %s\n%s%s", label, res.status, expectation, res.text, res.stderr)
		}
	}
}

// start begins a command or a request in the background.
func (r *scriptRun) start(label string, action []string) {
	if slices.Contains(action, "lockd") {
		r.processes[label] = r.startCommand(label, action)
		return
	}
	request, response := r.newRequest(action), make(chan result, 1)
	r.requests[label] = response
	go func() { response <- r.send(request, "-") }()
}

// startCommand starts a command line: variables, the word lockd, and arguments.
func (r *scriptRun) startCommand(label string, line []string) *process {
	i := slices.Index(line, "lockd")
	if i < 0 {
		r.t.Fatalf("%s: unknown action %q", label, line)
	}
	env := append([]string{"LOCKD_ADDR=" + r.address("n1")}, line[:i]...)
	return startLockd(r.t, r.binary, r.dir, label, env, line[i+1:]...)
}

var headerWord = regexp.MustCompile(`^([A-Z][\w-]*): (.*)$`)

// newRequest builds a request from a method, a URL or a path at n1, headers and a body.
func (r *scriptRun) newRequest(words []string) *http.Request {
	url, header, body := words[1], http.Header{}, ""
	if strings.HasPrefix(url, "/") {
		url = "http://" + r.address("n1") + url
	}
	for _, word := range words[2:] {
		if m := headerWord.FindStringSubmatch(word); m != nil {
			header.Add(m[1], m[2])
		} else {
			body = word
		}
	}
	request, err := http.NewRequestWithContext(r.t.Context(), words[0], url, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	request.Header, request.Host = header, cmp.Or(header.Get("Host"), request.Host)
	return request
}

// send returns a result with the status 0 if there is no complete response.
func (r *scriptRun) send(request *http.Request, expectation string) result {
	response, err := r.client.Do(request)
	if err != nil {
		return result{stderr: err.Error()}
	}
	defer response.Body.Close()
	if strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		return readEvents(response, expectation)
	}
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return result{stderr: err.Error()}
	}
	res := textResult(string(body))
	res.status, res.header = response.StatusCode, response.Header
	return res
}

// readEvents returns server-sent events as an array. It reads until the expectation is met or the stream ends.
func readEvents(response *http.Response, expectation string) result {
	res := result{status: response.StatusCode, header: response.Header}
	var events []any
	event := make(map[string]any)
	lines := bufio.NewScanner(response.Body)
	for !res.meets(expectation) && lines.Scan() {
		res.text += lines.Text() + "\n"
		switch name, value, _ := strings.Cut(lines.Text(), ": "); {
		case name == "data":
			event[name] = textResult(value).value
		case name != "":
			event[name] = value
		case lines.Text() == "":
			if event["data"] != nil {
				events = append(events, event)
				res.value = events
			}
			event = make(map[string]any)
		}
	}
	if err := lines.Err(); err != nil {
		res.stderr = err.Error()
	}
	return res
}
