package httpapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/lease/leasepb"
)

// watchedService calls a function before each call that can change something or makes a backup.
type watchedService struct {
	*fakeService
	beforeChange func()
}

func (s *watchedService) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	s.beforeChange()
	return s.fakeService.ExecuteCommand(ctx, cmd)
}

func (s *watchedService) ChangeAccess(ctx context.Context, c access.Change) ([]string, error) {
	s.beforeChange()
	return s.fakeService.ChangeAccess(ctx, c)
}

func (s *watchedService) QueueChange(ctx context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey) (string, error) {
	s.beforeChange()
	return s.fakeService.QueueChange(ctx, req, key)
}

func (s *watchedService) ResetGroup(ctx context.Context, req api.GroupReset, key *leasepb.IdempotencyKey) (string, error) {
	s.beforeChange()
	return s.fakeService.ResetGroup(ctx, req, key)
}

func (s *watchedService) CancelChange(ctx context.Context, id string) (api.Change, error) {
	s.beforeChange()
	return s.fakeService.CancelChange(ctx, id)
}

func (s *watchedService) TransferLeadership(ctx context.Context, group uint64, node string) error {
	s.beforeChange()
	return s.fakeService.TransferLeadership(ctx, group, node)
}

func (s *watchedService) StartBackup(ctx context.Context) (func(io.Writer) error, error) {
	s.beforeChange()
	return s.fakeService.StartBackup(ctx)
}

// auditFile is an audit log in a file.
type auditFile struct {
	*audit.Log
	t    *testing.T
	path string
}

func openAuditFile(t *testing.T) *auditFile {
	t.Helper()
	f := &auditFile{t: t, path: filepath.Join(t.TempDir(), "audit.json")}
	var err error
	if f.Log, err = audit.Open(f.path, "n1", zerolog.Nop()); err != nil {
		t.Fatal(err)
	}
	return f
}

// use is for start.
func (f *auditFile) use(c *Config) { c.AuditLog = f.Log }

func (f *auditFile) lines() (lines []map[string]any) {
	f.t.Helper()
	text, err := os.ReadFile(f.path)
	if err != nil {
		f.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var fields map[string]any
		if err := json.Unmarshal([]byte(line), &fields); err != nil {
			f.t.Fatalf("%q: %v", line, err)
		}
		lines = append(lines, fields)
	}
	return lines
}

// replaceBy puts another file in the place of the audit log.
func (f *auditFile) replaceBy(make func(path string) error) {
	f.t.Helper()
	if err := os.Remove(f.path); err != nil {
		f.t.Fatal(err)
	}
	if err := make(f.path); err != nil {
		f.t.Fatal(err)
	}
}

// makeUnwritable makes all further lines fail, and returns the cause.
func (f *auditFile) makeUnwritable() error {
	f.t.Helper()
	if runtime.GOOS != "linux" { // only Linux has /dev/full
		f.replaceBy(func(path string) error { return os.Mkdir(path, 0o700) })
		return syscall.EISDIR
	}
	f.replaceBy(func(path string) error { return os.Symlink("/dev/full", path) })
	return syscall.ENOSPC
}

// inBubble makes a test run in virtual time, which stands still during a system call. So the audit log never gives up
// on a line because the machine or its disk is busy.
func inBubble(test func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) { synctest.Test(t, test) }
}

// Each request that needs force, operate, backup or admin is in the audit log before it can
// have an effect. If it cannot be written there, it has none.
func TestNothingIsDoneWithoutItsAuditLine(t *testing.T) {
	for _, rt := range New(Config{}, new(fakeService)).allRoutes() {
		if !slices.Contains([]string{"force", "operate", "backup", "admin"}, string(rt.needs)) {
			continue
		}
		t.Run(rt.method+" "+rt.path, inBubble(func(t *testing.T) {
			file := openAuditFile(t)
			defer file.Close()
			changes := 0
			svc := &watchedService{fakeService: &fakeService{policy: adminPolicy()}, beforeChange: func() {
				changes++
				if lines := file.lines(); len(lines) != 1 || lines[0]["request_id"] != "r-1" || lines[0]["outcome"] != nil {
					t.Errorf("before the change, the audit log has %v", lines)
				}
			}}
			n := prepare(t, svc, file.use)
			e := examples[rt.method+" "+rt.path]
			if a := n.call(rt.method, e.path, e.body, "X-Request-Id", "r-1"); a.status >= 300 {
				t.Fatalf("%d %s", a.status, a.text)
			}
			if changes == 0 && rt.needs != access.Admin {
				t.Error("nothing was changed")
			}
			lines := file.lines()
			if len(lines) != 2 {
				t.Fatalf("the audit log has %v", lines)
			}
			before, after := lines[0], lines[1]
			if after["outcome"] != "done" {
				t.Errorf("the outcome is %v", after)
			}
			for _, field := range []string{"time", "node", "caller", "address", "request_id", "action"} {
				if before[field] == nil || after[field] == nil {
					t.Errorf("a line without %s: %v", field, lines)
				}
			}

			cause := file.makeUnwritable()
			changes = 0
			refusal := n.call(rt.method, e.path, e.body).wantProblem(http.StatusServiceUnavailable, "unavailable")
			if detail := refusal["detail"].(string); !strings.Contains(detail, cause.Error()) || changes > 0 {
				t.Errorf("with an unwritable log: %d changes, %s", changes, detail)
			}
		}))
	}
}

// A forced event does not name its caller. Without an audit file, only the node's log does.
func TestNodesLogNamesWhoForced(t *testing.T) {
	text, token := tokenFor(1, "ops", "force")
	for _, path := range []string{"/v1/namespaces/jobs/locks/nightly", "/v1/leases/" + fakeID.String()} {
		n := start(t, &fakeService{policy: policyOf(token)})
		n.ask("POST", path+"/force-release", `{"reason":"stuck"}`, bearer(text)...).wantStatus(http.StatusOK)
		lines := n.auditLines()
		if len(lines) != 1 || lines[0]["caller"] != "ops" || lines[0]["address"] == nil {
			t.Errorf("%s: the log has\n%s", path, n.audit)
		}
	}
}

// While the disk of the audit log hangs, locks are taken and other requests refused.
func TestLocksDoNotWaitForTheAuditLog(t *testing.T) {
	synctest.Test(t, testLocksDoNotWaitForTheAuditLog)
}

func testLocksDoNotWaitForTheAuditLog(t *testing.T) {
	file := openAuditFile(t)
	text, token := tokenFor(1, "ci", "lock:jobs", "backup")
	n := prepare(t, &fakeService{policy: policyOf(token)}, file.use)
	file.replaceBy(func(path string) error { return syscall.Mkfifo(path, 0o600) })
	pipe, err := os.OpenFile(file.path, os.O_RDWR|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	var draining sync.WaitGroup
	defer draining.Wait()
	defer pipe.Close()
	defer file.Close()          // writes the count of refusals, so the pipe must still be read
	for full := false; !full; { // one byte at a time, so that no space is left
		_, err := syscall.Write(int(pipe.Fd()), []byte{0})
		full = err == syscall.EAGAIN
	}
	waiting := make(chan int, 1)
	go func() { waiting <- n.call("GET", "/v1/cluster/backup", "", bearer(text)...).status }()
	n.call("POST", acquirePath, "", bearer(text)...).wantStatus(http.StatusOK)
	n.call("POST", "/v1/namespaces/other/locks/a/acquire", "", bearer(text)...).wantProblem(http.StatusForbidden, "forbidden")
	select {
	case status := <-waiting:
		t.Fatalf("the backup did not wait: %d", status)
	default:
	}
	draining.Go(func() { io.Copy(io.Discard, pipe) })                 // until the pipe is closed
	if status := <-waiting; status != http.StatusServiceUnavailable { // a pipe cannot be synced
		t.Errorf("the backup ended with %d", status)
	}
}

// Clients send secrets to the wrong place. The audit log does not keep them.
func TestAuditLogHasNoSecrets(t *testing.T) {
	svc := &fakeService{policy: adminPolicy()}
	n := start(t, svc)
	token, _ := tokenFor(1, "ci")
	made := n.ask("POST", "/v1/access/tokens", `{"name":"ci","rules":["read"]}`).object()["token"].(string)
	n.ask("POST", "/v1/leases/"+fakeLeaseSecret+"/force-release", `{"reason":"dead"}`).wantStatus(http.StatusOK)
	n.ask("POST", "/v1/namespaces/jobs/locks/nightly/force-release", `{"lease":"`+fakeLeaseSecret+`"}`).wantInvalid("lease")
	n.ask("DELETE", "/v1/access/tokens/"+token, "").wantProblem(http.StatusNotFound, "not_found")
	invitation := access.NewInvitation([32]byte{1}, [access.InvitationRandomBytes]byte([]byte("random, and 20 bytes")))
	n.ask("POST", "/v1/access/invitations", `{"node":"`+invitation+`"}`).wantInvalid("node")
	n.ask("POST", "/v1/access/tokens", `{"name":"`+token+`","rules":["read"]}`)
	n.ask("DELETE", "/v1/cluster/nodes/"+invitation, "")
	_, proof, _ := strings.Cut(fakeLeaseSecret, ".")
	for _, secret := range []string{proof, invitation[len(invitation)-20:], token[len("lockd_")+access.TokenIDLength:], made[len("lockd_")+access.TokenIDLength:]} {
		if strings.Contains(n.audit.String(), secret) {
			t.Errorf("%s is in\n%s", secret, n.audit)
		}
	}
	if lines := n.auditLines(); len(lines) != 7 || lines[1]["target"] != fakeID.String() {
		t.Errorf("the audit log has\n%s", n.audit)
	}
}

// A new member of a request is missing in the audit log until it is in auditedMembers.
func TestAuditLogHasAllMembersOfRequests(t *testing.T) {
	d := readDocument(t)
	// These can have a password or a private key until they are checked. The result in the log has the checked issuer.
	// A client could send the access token itself in place of its hash.
	unchecked := []string{"url", "jwks", "ca", "token_sha256"}
	seen := make(map[string]bool)
	for _, rt := range New(Config{}, new(fakeService)).allRoutes() {
		operation := d.at("paths", rt.path, strings.ToLower(rt.method)).(map[string]any)
		if body, hasBody := operation["requestBody"].(map[string]any); hasBody && rt.action != "" {
			schema := d.resolve(body["content"].(map[string]any)["application/json"].(map[string]any)["schema"]).(map[string]any)
			for name := range schema["properties"].(map[string]any) {
				seen[name] = true
				if slices.Contains(auditedMembers, name) == slices.Contains(unchecked, name) {
					t.Errorf("%s %s: if %s is no secret, add it to auditedMembers", rt.method, rt.path, name)
				}
			}
		}
	}
	for _, name := range auditedMembers {
		if !seen[name] {
			t.Errorf("no request has %s", name)
		}
	}
}

func TestRefusalsAreInTheAuditLog(t *testing.T) {
	file := openAuditFile(t)
	text, token := tokenFor(1, "ci", "read:jobs")
	n := start(t, &fakeService{policy: policyOf(token)}, file.use)
	for range 3 {
		n.ask("POST", acquirePath, "", bearer(text)...).wantStatus(http.StatusForbidden)
		n.ask("POST", acquirePath, "").wantStatus(http.StatusUnauthorized)
	}
	n.ask("GET", "/v1/cluster", "", append(bearer(text), "Host", "evil.example")...).wantStatus(http.StatusForbidden)
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	outcomes := make(map[any]string)
	for _, line := range file.lines() {
		outcomes[line["caller"]] += line["outcome"].(string) + " " + itoa(int(line["count"].(float64)))
	}
	if len(outcomes) != 2 || outcomes["ci"] != "forbidden 3" || outcomes["anyone"] != "forbidden 4" {
		t.Errorf("the audit log has %v", outcomes)
	}
}
