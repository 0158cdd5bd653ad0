package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"lockd/internal/testing/proc"
)

// pythonProgram acquires and releases each lock that its input names, and then prints a line.
const pythonProgram = `
import sys
import lockd

with lockd.Client() as client:
    for line in sys.stdin:
        client.lock(line.rstrip()).release()
        print("released", flush=True)
`

// pythonClient is a process with lockd's Python client. It serves one worker.
type pythonClient struct {
	cmd    *exec.Cmd
	input  io.WriteCloser
	output *bufio.Reader
}

// startPythonClient starts the process, which is killed if ctx is cancelled before Close.
func startPythonClient(ctx context.Context, python string, s measuredServer) (*pythonClient, error) {
	root, err := proc.RepositoryRoot()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, python, "-B", "-c", pythonProgram)
	cmd.Env = append(s.clientEnvironment(), "PYTHONPATH="+filepath.Join(root, "client/python"))
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &pythonClient{cmd, input, bufio.NewReader(output)}, cmd.Start()
}

func (c *pythonClient) newLocker(context.Context) (locker, error) { return c.lockAndRelease, nil }

// lockAndRelease runs a whole pair, so that it costs only one exchange with the process. The grant is thus over when
// it is returned, which suits only locks that no other worker wants.
func (c *pythonClient) lockAndRelease(_ context.Context, names []string) (grant, error) {
	if _, err := fmt.Fprintln(c.input, names[0]); err != nil {
		return grant{}, fmt.Errorf("write to the Python process: %w", err)
	}
	if _, err := c.output.ReadSlice('\n'); err != nil {
		return grant{}, fmt.Errorf("read from the Python process: %w", err)
	}
	return grant{release: func() error { return nil }}, nil
}

func (c *pythonClient) Close() error { return errors.Join(c.input.Close(), c.cmd.Wait()) }
