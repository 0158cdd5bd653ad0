//go:build tools

package clientcmd_test

import (
	"cmp"
	"crypto/md5"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/client/fence"
	"lockd/internal/testing/manual"
)

// These recipes need bash, curl, jq, sqlite3 or systemd-analyze.

func TestSystemdAcceptsTheRecipe(t *testing.T) {
	units := blockTexts(t, 2, manual.Blocks(t, "docs/jobs-more.md", "A systemd timer on one of several hosts"))
	h := newRecipeHost(t)
	h.writeFile("report", "#!/bin/sh\n")
	for i, name := range []string{"report.service", "report.timer"} {
		if !strings.HasPrefix(units[i], "# /etc/systemd/system/"+name+"\n") {
			t.Errorf("no unit %s:\n%s", name, units[i])
		}
		h.writeFile(name, h.withOwnPrograms(units[i]))
	}
	// It only prints what it does not understand.
	if output := h.run(0, "chmod -x report.*; systemd-analyze verify --man=no ./report.service ./report.timer"); output != "" {
		t.Error(output)
	}
}

// workflow is the part of a workflow of GitHub Actions that the recipes use.
type workflow struct {
	Jobs struct {
		Deploy struct {
			Steps []struct{ Uses, Run, If string }
		}
	}
}

// runSteps runs the steps of a job as GitHub does: after a failure only those with
// a condition, each with the variables in the file GITHUB_ENV.
func (h *recipeHost) runSteps(text string) (failed bool) {
	h.t.Helper()
	var w workflow
	if err := yaml.Unmarshal([]byte(text), &w); err != nil {
		h.t.Fatal(err)
	}
	h.writeFile("github-env", "")
	for _, step := range w.Jobs.Deploy.Steps {
		variables := strings.Fields(h.readFile("github-env"))
		always := step.If == "${{ !cancelled() && env.LOCKD_LEASE }}" && len(variables) > 0
		if step.Uses != "" || step.If != "" && !always || failed && !always {
			continue
		}
		cmd := h.command("bash", "-e", "-c", step.Run)
		cmd.Env = append(append(cmd.Env, "GITHUB_ENV=github-env"), variables...)
		output, err := cmd.CombinedOutput()
		h.t.Logf("%s: %v\n%s", step.Run, err, output)
		failed = failed || err != nil
	}
	return failed
}

func TestDeploymentRecipe(t *testing.T) {
	h := newRecipeHost(t)
	recipes := blockTexts(t, 2, manual.Blocks(t, "docs/deployments.md", "One deployment at a time"))
	const checkLock = "#!/bin/sh\nlockd acquire --ttl 30s -n production && exit 1\necho ./${0##*/} >> done\n"
	for i, recipe := range recipes {
		for _, migrate := range []string{checkLock, "#!/bin/sh\nexit 1\n"} {
			h.writeFile("done", "")
			h.writeFile("deploy", checkLock)
			h.writeFile("migrate", migrate)
			failed := h.runSteps(recipe)
			want := "./migrate\n./deploy\n"
			switch {
			case i == 0:
				want = "./deploy\n"
			case migrate != checkLock:
				want = ""
			}
			if done := h.readFile("done"); done != want || failed != (want == "") {
				t.Errorf("recipe %d: done %q, failed %v", i, done, failed)
			}
			h.wantFree("production")
		}
	}
}

func TestSQLRecipe(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/fencing.md", "In an SQL database"))
	execute := func(token int, statement string) string {
		t.Helper()
		h.writeFile("script", fmt.Sprintf(".parameter set $1 7\n.parameter set $2 %d\n.parameter set $3 \"'by %d'\"\n%s;\n", token, token, statement))
		return h.run(0, "sqlite3 -bail reports.db < script")
	}
	execute(0, "CREATE TABLE report (id INTEGER PRIMARY KEY, body TEXT); INSERT INTO report VALUES (7, 'new')")
	execute(0, blocks[0])
	statements := strings.Split(blocks[1], ";\n")
	const countRows = ";\nSELECT changes()"
	claim, read, write := statements[0]+countRows, statements[1], statements[2]+countRows
	for _, step := range []struct {
		token           int
		statement, want string
	}{
		{5, claim, "1\n"},
		{5, write, "1\n"},
		{6, claim, "1\n"},
		{5, write, "0\n"},
		{5, claim, "0\n"},
		{6, read, "by 5\n"},
		{6, write, "1\n"},
		{6, read, "by 6\n"},
	} {
		if output := execute(step.token, step.statement); output != step.want {
			t.Fatalf("token %d: %s prints %q, want %q", step.token, step.statement, output, step.want)
		}
	}
}

// curlRefused is the exit status of curl --fail after a status of 400 or more.
const curlRefused = 22

func TestHTTPRecipe(t *testing.T) {
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/fencing.md", "In an HTTP service"))
	example, err := os.ReadFile("../../../client/fence/example_test.go")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(strings.ReplaceAll(string(example), "\n\t", "\n"), blocks[0]) {
		t.Errorf("no example of package fence has this code:\n%s", blocks[0])
	}
	printer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	lockOfPrinter := func(r *http.Request) string { return r.URL.Path }
	server := httptest.NewServer(fence.New(new(fence.Memory)).Protect(lockOfPrinter, printer))
	defer server.Close()
	h := newRecipeHost(t)
	const page = "two\nlines\n"
	h.writeFile("page.txt", page)
	send := strings.ReplaceAll(blocks[1], "http://print.example.com", server.URL)
	for range 2 { // holders
		if output := h.run(0, send); output != page {
			t.Error(output)
		}
	}
	if output := h.run(curlRefused, strings.ReplaceAll(send, "$LOCKD_FENCING_TOKEN", "1")); !strings.Contains(output, "412") {
		t.Error(output)
	}
}

// bucketObject is an object in S3, with conditional writes as AWS documents them.
type bucketObject struct {
	mu   sync.Mutex
	body []byte
}

// ServeHTTP implements http.Handler.
func (o *bucketObject) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	isSigned := strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=key/")
	// The secret key of temporary credentials is valid only with their session token, which must be signed too.
	if strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=temporary/") {
		isSigned = r.Header.Get("X-Amz-Security-Token") == "session/token+=" &&
			strings.Contains(r.Header.Get("Authorization"), "x-amz-security-token")
	}
	if !isSigned || r.Header.Get("X-Amz-Content-Sha256") == "" {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	body, _ := io.ReadAll(r.Body)
	o.mu.Lock()
	defer o.mu.Unlock()
	etag := fmt.Sprintf(`"%x"`, md5.Sum(o.body))
	switch {
	case r.Method == http.MethodGet:
		w.Header().Set("ETag", etag)
		_, _ = w.Write(o.body)
	case cmp.Or(r.Header.Get("If-Match"), etag) != etag:
		w.WriteHeader(http.StatusPreconditionFailed)
	default:
		o.body = body
	}
}

func TestS3Recipe(t *testing.T) {
	h := newRecipeHost(t)
	object := &bucketObject{body: []byte("1")}
	server := httptest.NewServer(object)
	defer server.Close()
	variables := "AWS_REGION=eu-central-1 AWS_SECRET_ACCESS_KEY=secret OBJECT=" + server.URL + "/state.json\n"
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/fencing.md", "In S3"))
	h.writeFile("change-state", "#!/bin/sh\n"+variables+blocks[0])
	h.writeFile("change", "#!/bin/sh\necho 2 >> $1\n")
	script := "AWS_ACCESS_KEY_ID=key AWS_SESSION_TOKEN= " + blocks[1]
	h.run(0, script)
	h.run(0, "AWS_ACCESS_KEY_ID=temporary AWS_SESSION_TOKEN=session/token+= "+blocks[1])
	if string(object.body) != "12\n2\n" {
		t.Errorf("%q", object.body)
	}
	// Another client writes between the two requests.
	h.writeFile("change", "#!/bin/sh\ncurl -fsS --aws-sigv4 aws:amz:eu-central-1:s3 --user key:secret "+
		"-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X PUT -d late "+server.URL+"/state.json\n")
	if output := h.run(curlRefused, script); !strings.Contains(output, "412") || string(object.body) != "late" {
		t.Errorf("%q, %s", object.body, output)
	}
}

// exitHeld is the exit status of lockd run if others hold the lock.
const exitHeld = 75

// The programs under each lock try to take the other locks, so they overlap for certain.
func TestHierarchicalLocksRecipe(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/recipes.md", "Hierarchical locks"))
	table, database := blocks[0], blocks[1]
	tryTable := strings.Replace(table, `"wait": "1m"`, `"wait": "0s"`, 1)
	h.writeFile("try-orders", "#!/bin/sh\n"+strings.Replace(tryTable, "./migrate", "echo got", 1))
	h.writeFile("try-users", strings.ReplaceAll(h.readFile("try-orders"), "orders", "users"))
	tryDatabase := strings.NewReplacer("run", "run -n", "./backup", "echo got it").Replace(database)
	h.writeFile("try-database", "#!/bin/sh\n"+tryDatabase)
	// Without the holder's lease, each job is a stranger to it rather than a nested run.
	const tryAll = "#!/bin/sh\nunset LOCKD_LEASE\n" +
		"for job in orders users database; do try-$job 2>/dev/null; echo $job $?; done\n"
	h.writeFile("migrate", tryAll)
	h.writeFile("backup", tryAll)
	for _, step := range []struct{ holder, script, want string }{
		{"a table", table, fmt.Sprintf("orders %d\ngot users\nusers 0\ndatabase %d\n", curlRefused, exitHeld)},
		{"the database", database, fmt.Sprintf("orders %d\nusers %[1]d\ndatabase %d\n", curlRefused, exitHeld)},
		{"nothing", tryAll, "got orders\norders 0\ngot users\nusers 0\ngot it\ndatabase 0\n"},
	} {
		if output := h.run(0, step.script); output != step.want {
			t.Errorf("while %s is locked:\n%swant:\n%s", step.holder, output, step.want)
		}
	}
	h.wantLockToOutlastSignal(table, "db/shop/orders")
}

func TestRateLimitRecipe(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/recipes.md", "A rate limit"))
	h.writeFile("send-sms", "#!/bin/sh\necho sent >> messages\n")
	wantSent := func(want int) {
		t.Helper()
		if sent := strings.Count(h.readFile("messages"), "sent"); sent != want {
			t.Fatalf("%d messages were sent, want %d", sent, want)
		}
	}
	for i, refused := range []int{curlRefused, exitHeld} {
		h.writeFile("messages", "")
		h.writeFile("recipe", "#!/bin/sh\n"+blocks[i])
		h.run(0, "for host in 1 2 3 4 5; do ./recipe & done; wait")
		wantSent(3)
		// All jobs have exited, but their permits still count.
		h.run(refused, "./recipe")
		wantSent(3)
		h.run(0, "lockd take rates/sms --now --reason 'the hour is over'")
	}
	// Permits return by themselves: with a short TTL, clients that wait all get their turn.
	h.writeFile("messages", "")
	shortTTL := strings.NewReplacer(`1h`, `1s`, `"limit": 3`, `"limit": 3, "wait": "1m"`)
	h.writeFile("recipe", "#!/bin/sh\n"+shortTTL.Replace(blocks[0]))
	h.run(0, "for host in 1 2 3 4 5; do ./recipe & done; wait")
	wantSent(5)
}
