package supervisor

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// roleVariable makes the test binary play a process of lockd, which prints a line and waits for the end of its input.
const roleVariable = "_LOCKD_TEST_ROLE"

func TestMain(m *testing.M) {
	var err error
	switch os.Getenv(roleVariable) {
	case "":
		os.Exit(m.Run())
	case "supervisor":
		_, err = FromWatchdog()
	case "watchdog":
		_, _, err = newPermission()
	}
	if err != nil {
		panic(err)
	}
	fmt.Println("ready")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		panic(err)
	}
}

// startInRole starts a program with the files of a supervisor, and returns the permission among them.
func startInRole(t *testing.T, cmd *exec.Cmd, variables ...string) permission {
	t.Helper()
	p, shared, err := newPermission()
	if err != nil {
		t.Fatal(err)
	}
	defer shared.Close()
	cmd.Env, cmd.ExtraFiles = append(os.Environ(), variables...), []*os.File{shared, shared}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	})
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestOnlyANestedSupervisorIsSpared(t *testing.T) {
	const began, asSupervisor, role = time.Hour, supervisorVariable + "=0,0,3,4", roleVariable + "="
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	another := t.TempDir() + "/lockd"
	if output, err := exec.Command("cp", self, another).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	for name, tt := range map[string]struct {
		program   string
		variables []string
		elapsed   time.Duration
		isSpared  bool
	}{
		"a supervisor":                      {self, []string{role + "supervisor", asSupervisor}, 0, true},
		"a supervisor after its time":       {self, []string{role + "supervisor", asSupervisor}, nestedReleaseTime, false},
		"a watchdog":                        {self, []string{role + "watchdog"}, 0, false},
		"another subcommand with its files": {self, []string{role + "other", asSupervisor}, 0, false},
		"another program that acts as one":  {another, []string{role + "supervisor", asSupervisor}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := &exec.Cmd{Path: tt.program, Args: []string{self}, SysProcAttr: &syscall.SysProcAttr{Setpgid: true}}
			p := startInRole(t, cmd, tt.variables...)
			d := &descendants{killingSince: began}
			spared, _ := d.spareSupervisors([]process{{id: cmd.Process.Pid}}, began+tt.elapsed)
			if isSpared := len(spared) > 0; isSpared != tt.isSpared || p.isRevoked() != tt.isSpared {
				t.Errorf("spared: %v, revoked: %v, want %v", isSpared, p.isRevoked(), tt.isSpared)
			}
		})
	}
}
