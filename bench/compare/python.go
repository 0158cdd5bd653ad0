package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"lockd/internal/testing/proc"
)

// The Python programs acquire and release each lock that their input names, and then print a line.
const (
	lockdPythonProgram = `
import sys
import lockd

with lockd.Client() as client:
    for line in sys.stdin:
        client.lock(line.rstrip()).release()
        print("released", flush=True)
`

	// etcdPythonProgram sends the same requests as etcdWorker.createKeys.
	etcdPythonProgram = `
import os
import sys
import urllib.parse
import etcd3

url = urllib.parse.urlsplit(os.environ["BENCH_URL"])
security = {}
if url.scheme == "https":
    security = {name: os.environ["BENCH_" + name.upper()] for name in ("ca_cert", "user", "password")}

with etcd3.client(url.hostname, url.port, grpc_options=[("grpc.enable_http_proxy", 0)], **security) as client:
    # The library sends its token twice: as metadata, and through a gRPC plugin that starts a thread for each request.
    # The metadata is enough, and etcd is faster without the plugin.
    client.call_credentials = None
    lease = client.lease(24 * 60 * 60)  # outlasts the round without renewals
    for line in sys.stdin:
        key = line.rstrip()
        is_created, _ = client.transaction(
            compare=[client.transactions.create(key) == 0],
            success=[client.transactions.put(key, "", lease)],
            failure=[],
        )
        if not is_created or not client.delete(key):
            sys.exit("another worker has used " + key)
        print("released", flush=True)
    lease.revoke()
`
)

// omitEtcdWithoutLibrary removes etcd from the Python measurements of todo if o.python cannot import etcd's library.
// It writes the library's version, or why etcd is left out.
func (o options) omitEtcdWithoutLibrary(out io.Writer, todo []measurement) error {
	if o.etcd == "" || !slices.ContainsFunc(todo, measurement.isPython) {
		return nil
	}
	output, err := exec.Command(o.python, "-c", "import etcd3; print(etcd3.__version__)").CombinedOutput()
	lines := strings.Split(strings.TrimSpace(string(output)), "\n")
	status := lines[len(lines)-1]
	if err != nil {
		status = fmt.Sprintf("etcd is not measured in the workload python, because %s cannot import etcd3 (%s); "+
			"install python3-etcd3, and name its Python with --python", o.python, cmp.Or(status, err.Error()))
		for i, m := range todo {
			if m.isPython() {
				todo[i].servers = slices.DeleteFunc(m.servers, func(name string) bool { return name == etcdName })
			}
		}
	}
	_, err = fmt.Fprintln(out, "python3-etcd3:", status)
	return err
}

// pythonClient is a process with the Python client of lockd or etcd. It serves one worker.
type pythonClient struct {
	cmd    *exec.Cmd
	input  io.WriteCloser
	output io.Reader
}

// pythonProgramFor returns the program for a server, and its environment.
func pythonProgramFor(s measuredServer) (program string, environment []string, err error) {
	if s.name == etcdName {
		return etcdPythonProgram, append(os.Environ(), "BENCH_URL="+s.addrs[0], "BENCH_CA_CERT="+s.caFile,
			"BENCH_USER="+etcdUser, "BENCH_PASSWORD="+s.secret), nil
	}
	root, err := proc.RepositoryRoot()
	if err != nil {
		return "", nil, err
	}
	return lockdPythonProgram, append(s.clientEnvironment(), "PYTHONPATH="+filepath.Join(root, "client/python")), nil
}

// startPythonClient starts the process, which is killed if ctx is cancelled before Close.
func startPythonClient(ctx context.Context, python string, s measuredServer) (*pythonClient, error) {
	program, environment, err := pythonProgramFor(s)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, python, "-B", "-c", program)
	cmd.Env, cmd.Stderr = environment, os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &pythonClient{cmd, input, output}, cmd.Start()
}

func (c *pythonClient) newLocker(context.Context) (locker, error) {
	return remoteLocker("Python", c.input, c.output), nil
}

func (c *pythonClient) processID() int { return c.cmd.Process.Pid }

func (c *pythonClient) Close() error { return errors.Join(c.input.Close(), c.cmd.Wait()) }
