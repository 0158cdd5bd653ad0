package main

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/proc"
)

// javaProcess is a JVM with default flags that runs testdata/Pairs.java. It serves all rounds, so that only the first
// has to wait for the JIT compiler.
type javaProcess struct {
	id     int
	socket string
}

// startJava returns when the process accepts workers.
func startJava(h *harness, java string, s measuredServer) *javaProcess {
	root, err := proc.RepositoryRoot()
	h.check(err)
	classPath, err := javaclient.ClassPath(filepath.Join(root, "bench/compare/testdata/Pairs.java"))
	if err != nil {
		h.Fatalf("%v\nthe measurement java needs default-jdk-headless and libgoogle-gson-java", err)
	}
	dir, err := os.MkdirTemp("", "java-") // --dir may be too long for the path of a socket
	h.check(err)
	h.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "socket")
	cmd := exec.Command(java, "-cp", classPath, "Pairs", socket)
	cmd.Env, cmd.Stderr = s.clientEnvironment(), os.Stderr
	_, err = cmd.StdinPipe() // the program exits at the end of its input, so it cannot outlive this process
	h.check(err)
	output, err := cmd.StdoutPipe()
	h.check(err)
	id := h.start(cmd)
	if _, err := bufio.NewReader(output).ReadSlice('\n'); err != nil {
		h.Fatalf("read from the Java process: %v", err)
	}
	return &javaProcess{id, socket}
}

// javaClient is the serviceClient of one round in a javaProcess. Each worker has a connection, and thus a thread.
type javaClient struct {
	process     *javaProcess
	connections []net.Conn
}

func (c *javaClient) newLocker(ctx context.Context) (locker, error) {
	connection, err := net.Dial("unix", c.process.socket)
	if err != nil {
		return nil, err
	}
	c.connections = append(c.connections, connection)
	context.AfterFunc(ctx, func() { connection.Close() }) // a pair may hang
	return remoteLocker("Java", connection, connection), nil
}

func (c *javaClient) processID() int { return c.process.id }

func (c *javaClient) Close() (err error) {
	for _, connection := range c.connections {
		err = errors.Join(err, connection.Close())
	}
	return err
}
