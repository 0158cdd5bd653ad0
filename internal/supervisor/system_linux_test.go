package supervisor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// A shell starts a background job and exits, after the ids were read and before its own state is.
func TestListFindsTheChildOfAProcessThatExitsMeanwhile(t *testing.T) {
	stat := func(id int, state string) string {
		return fmt.Sprintf("%d (sh) %s 1 20%s", id, state, strings.Repeat(" 1", 47))
	}
	for name, shellStat := range map[string]string{"reaped": "", "a zombie": stat(20, "Z")} {
		t.Run(name, func(t *testing.T) {
			directory := t.TempDir()
			shell, worker := filepath.Join(directory, "20", "stat"), filepath.Join(directory, "30", "stat")
			if err := errors.Join(os.Mkdir(filepath.Dir(shell), 0o700), syscall.Mkfifo(shell, 0o600)); err != nil {
				t.Fatal(err)
			}
			exited := make(chan error, 1)
			go func() {
				pipe, err := os.OpenFile(shell, os.O_WRONLY, 0) // waits for the reader
				if err != nil {
					exited <- err
					return
				}
				_, err = pipe.WriteString(shellStat)
				exited <- errors.Join(err, os.Mkdir(filepath.Dir(worker), 0o700),
					os.WriteFile(worker, []byte(stat(30, "S")), 0o600), pipe.Close())
			}()
			all, err := listProcessesIn(directory)
			if err := errors.Join(err, <-exited); err != nil {
				t.Fatal(err)
			}
			if !slices.ContainsFunc(all, func(p process) bool { return p.id == 30 && p.group == 20 }) {
				t.Errorf("the list %v lacks the background job", all)
			}
		})
	}
}
