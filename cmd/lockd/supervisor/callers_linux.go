package supervisor

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

func parentOf(process int) (parent int, isKnown bool) {
	p, err := procfs.NewProc(process)
	if err != nil {
		return 0, false
	}
	stat, err := p.Stat()
	return stat.PPID, err == nil
}

// waitingParent returns the parent of a process if it sleeps in wait(2), and has no other children than the rest of
// the process's pipeline. What /proc hides counts as not waiting.
func waitingParent(process int) (parent int, isWaiting bool) {
	parent, isKnown := parentOf(process)
	if !isKnown {
		return 0, false
	}
	before, wasAsleep := sleepsInWait(parent)
	if !wasAsleep {
		return 0, false
	}
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", parent))
	if err != nil || !isPipeline(process, strings.Fields(string(children))) {
		return 0, false
	}
	// A shell that has woken up meanwhile may have been between two other commands when its children were read.
	after, isAsleep := sleepsInWait(parent)
	return parent, isAsleep && after == before
}

// sleepsInWait reports whether the only thread of a process sleeps in wait(2), and how often it has gone to sleep.
func sleepsInWait(process int) (sleeps uint64, isAsleep bool) {
	p, err := procfs.NewProc(process)
	if err != nil {
		return 0, false
	}
	if function, err := p.Wchan(); err != nil || !strings.Contains(function, "do_wait") {
		return 0, false
	}
	stat, statErr := p.Stat()
	status, statusErr := p.NewStatus()
	return status.VoluntaryCtxtSwitches, statErr == nil && statusErr == nil && stat.NumThreads == 1
}

// isPipeline reports whether the processes are first, and others that each read the output of the one before.
func isPipeline(first int, processes []string) bool {
	if len(processes) == 0 || processes[0] != strconv.Itoa(first) {
		return false
	}
	for i, reader := range processes[1:] {
		output, outputErr := os.Readlink("/proc/" + processes[i] + "/fd/1")
		input, inputErr := os.Readlink("/proc/" + reader + "/fd/0")
		if outputErr != nil || inputErr != nil || input != output || !strings.HasPrefix(input, "pipe:") {
			return false
		}
	}
	return true
}

func hasShellAsParent(process int) bool {
	parent, isKnown := parentOf(process)
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", parent))
	return isKnown && err == nil && slices.Contains([]string{"sh\n", "bash\n", "dash\n", "zsh\n"}, string(name))
}
