package adapter

import (
	"os/exec"
	"path/filepath"
	"slices"
	"sync"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/proc"
)

// Client names one of lockd's clients.
type Client string

// The clients.
const (
	Run        Client = "run"  // lockd run
	Hold       Client = "hold" // lockd hold
	Go         Client = "go"
	Python     Client = "python"
	Asyncio    Client = "asyncio"
	JavaScript Client = "javascript"
	Java       Client = "java"
)

// Clients lists all clients.
var Clients = []Client{Run, Hold, Go, Python, Asyncio, JavaScript, Java}

// Libraries lists the clients that programs import. Only their adapters have OpLead, OpWatch and TokenVariable.
// They and Run have OpJob.
var Libraries = []Client{Go, Python, Asyncio, JavaScript, Java}

// CommandLine returns the command that starts the client's adapter. Arguments that are appended to the one of Run or
// Hold become flags of that command. TestMain must call proc.RemoveBinary.
func (c Client) CommandLine(t proc.T) []string {
	t.Helper()
	root, err := repositoryRoot()
	if err != nil {
		t.Fatal(err)
	}
	dir, pythonPath := filepath.Join(root, "test/internal/adapter"), filepath.Join(root, "client/python")
	python := []string{"env", "PYTHONPATH=" + pythonPath, "python3", "-B"}
	switch c {
	case Run, Hold:
		return []string{buildGoAdapter(t, root), string(c), proc.BuildBinary(t)}
	case Go:
		return []string{buildGoAdapter(t, root), "client"}
	case Python:
		return append(python, filepath.Join(dir, "python_adapter.py"))
	case Asyncio:
		return append(python, filepath.Join(dir, "asyncio_adapter.py"))
	case JavaScript:
		return []string{"node", filepath.Join(dir, "javascript_adapter.js")}
	case Java:
		return slices.Insert(javaclient.CommandLine(t, filepath.Join(dir, "java/JavaAdapter.java")), 1, javaFlags...)
	}
	t.Fatalf("no client %q", c)
	return nil
}

// javaFlags suit a JVM that runs beside a hundred others. It starts with a small heap, and compiles only hot code. Its
// own warnings would go to stdout, among the events.
var javaFlags = []string{
	"-Xms8m", "-Xmn4m", "-Xmx256m", "-XX:CompileThresholdScaling=10", "-Xlog:disable", "-Xlog:all=warning:stderr",
}

var repositoryRoot = sync.OnceValues(proc.RepositoryRoot)

var goAdapter struct {
	sync.Mutex
	path string // "" until it is built
}

// buildGoAdapter builds the command goadapter once, beside lockd's binary, and returns its path.
func buildGoAdapter(t proc.T, root string) string {
	t.Helper()
	goAdapter.Lock()
	defer goAdapter.Unlock()
	if goAdapter.path == "" {
		path := filepath.Join(filepath.Dir(proc.BuildBinary(t)), "goadapter")
		// The go command keeps the binaries that it runs, but links those of go build each time.
		build := exec.Command("go", "run", "-C", root, "-exec", "cp", "./test/internal/adapter/goadapter", path)
		if output, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build goadapter: %v: %s", err, output)
		}
		goAdapter.path = path
	}
	return goAdapter.path
}
