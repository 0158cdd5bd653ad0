//go:build unix

package supervisor

import (
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestKindOfProgram(t *testing.T) {
	for _, tt := range []struct {
		path, name string
		want       parentKind
	}{
		{"/usr/bin/dash", "backup.sh", kindShell},
		{"/usr/bin/bash (deleted)", "backup.sh", kindShell},
		{"/usr/bin/ksh93", "ksh", kindShell},
		{"/bin/zsh-5.9", "zsh", kindShell},
		{"/usr/lib/klibc/bin/mksh-static", "sh", kindShell},
		{"/bin/busybox", "ash", kindShell},
		{"/usr/bin/fish", "fish", kindShell},
		{"", "bash", kindShell},
		{"/usr/bin/timeout", "timeout", kindShell},
		{"", "sudo", kindWrapper},
		{"/usr/bin/make", "make", kindWrapper},
		{"/usr/bin/node", "npm run deploy", kindWrapper},
		{"/usr/bin/node", "node", kindProgram},
		{"/usr/bin/python3.11", "make-report", kindProgram},
		{"/usr/bin/ssh", "ssh", kindProgram},
		{"/usr/bin/sha256sum", "sha256sum", kindProgram},
		{"", "", kindProgram},
	} {
		if got := kindOfProgram(tt.path, tt.name); got != tt.want {
			t.Errorf("%q, named %q: kind %d, want %d", tt.path, tt.name, got, tt.want)
		}
	}
}

// parseChains reads processes from text such as "sh:1>app:2 sh:1>cat:3", in which 1 is the parent of 2 and 3.
func parseChains(t *testing.T, text string) (all []process) {
	for chain := range strings.FieldsSeq(text) {
		parent := 0
		for link := range strings.SplitSeq(chain, ">") {
			name, number, _ := strings.Cut(link, ":")
			id, err := strconv.Atoi(number)
			if err != nil {
				t.Fatal(err)
			}
			if p := (process{id: id, parent: parent, name: name}); !slices.Contains(all, p) {
				all = append(all, p)
			}
			parent = id
		}
	}
	return all
}

// isOwn stands in for maySignal.
func isOwn(p process) bool { return p.name != "foreign" }

func TestSignalledInsteadOfTheCommand(t *testing.T) {
	for chain, want := range map[string][]int{
		"runuser:1>sh:2>app:3":       {2},
		"timeout:1>runuser:2>app:3":  {3},
		"timeout:1>app:2":            nil,
		"sh:1>su:2>app:3":            nil,
		"sudo:1>runuser:2>foreign:3": nil,
	} {
		all := parseChains(t, chain)
		var got []int
		for _, p := range signalledInsteadOf(1, all, findBypassed(all, isOwn)) {
			got = append(got, p.id)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %v get the signal instead, want %v", chain, got, want)
		}
	}
}

func TestStopOrder(t *testing.T) {
	type call struct {
		processes string
		isLast    bool
		due       []int
	}
	for name, calls := range map[string][]call{
		"scripts":  {{"sh:1>bash:2>app:3 sh:1>cat:4", false, []int{1, 2, 4, 3}}, {"app:3", true, nil}},
		"a daemon": {{"app:1 daemon:2>worker:3", false, []int{1, 2}}},
		"a parent exits": {
			{"sh:1>app:2>plugin:3>helper:4", false, []int{1, 2}},
			{"app:2>plugin:3>helper:4", false, nil},
			{"plugin:3>helper:4", false, []int{3}},
			{"helper:4", false, []int{4}},
		},
		"a parent stays":     {{"app:1>app:2>app:3", false, []int{1}}, {"app:1>app:2>app:3", true, []int{2, 3}}},
		"a program's script": {{"app:1>sh:2>app:3", false, []int{1}}, {"sh:2>app:3", false, []int{2, 3}}},
		"a wrapper's script": {{"sudo:1>make:2>sh:3>app:4", false, []int{1, 3, 4}}},
		"a wrapper's program": {
			{"sudo:1>app:2>plugin:3", false, []int{1}}, {"sudo:1>app:2>plugin:3", true, []int{3}},
		},
		"two wrappers":        {{"sudo:1>make:2>app:3", false, []int{1}}, {"sudo:1>make:2>app:3", true, nil}},
		"a program's wrapper": {{"app:1>make:2>app:3", false, []int{1}}, {"app:1>make:2>app:3", true, []int{2}}},
		"a wrapper exits":     {{"make:1>app:2", false, []int{1}}, {"app:2", false, []int{2}}},
		"su":                  {{"su:1>app:2>plugin:3", false, []int{2}}, {"su:1>app:2>plugin:3", true, []int{3}}},
		"a script's runuser":  {{"sh:1>runuser:2>sh:3>app:4", false, []int{1, 3, 4}}},
		"a program's su":      {{"app:1>su:2>app:3", false, []int{1}}, {"app:1>su:2>app:3", true, []int{3}}},
		"su behind wrappers":  {{"timeout:1>sudo:2>su:3>app:4", false, []int{4}}},
		"su without a child":  {{"sh:1>su:2", false, []int{1, 2}}},
		"su's foreign child":  {{"su:1>foreign:2", false, []int{1}}, {"su:1>foreign:2", true, nil}},
		"a cleanup": {
			{"sh:1>app:2>plugin:3", false, []int{1, 2}},
			{"sh:1>rm:4 sh:1>app:2>plugin:3 sh:1>app:2>sh:5>rm:6 orphan:7", true, []int{3}},
		},
		"a waiting script continues": {
			{"app:1>sh:2>first:3", false, []int{1}},
			{"app:1>sh:2>sh:4>second:5", true, []int{2, 4, 5}},
		},
		"an incomplete list": {
			{"app:1>plugin:2", false, []int{1}}, {"app:1", false, nil}, {"plugin:2", false, []int{2}},
		},
		"a whole group": {{"group:-5", false, []int{-5}}, {"group:-5", true, nil}},
		"no grace":      {{"app:1>plugin:2", true, []int{1, 2}}},
	} {
		var order stopOrder
		kindOf := func(p process) parentKind { return kindOfProgram("", p.name) }
		for i, c := range calls {
			var due []int
			all := parseChains(t, c.processes)
			for _, p := range order.next(all, kindOf, findBypassed(all, isOwn), c.isLast) {
				due = append(due, p.id)
			}
			if !slices.Equal(due, c.due) {
				t.Errorf("%s, call %d: %v are due, want %v", name, i, due, c.due)
			}
		}
	}
}

// macOS lists the youngest process first.
func TestStopOrderSortsParentsFirst(t *testing.T) {
	want := parseChains(t, "sh:1>sh:2>app:3")
	all := slices.Clone(want)
	slices.Reverse(all)
	due := new(stopOrder).next(all, func(process) parentKind { return kindShell }, nil, false)
	if !slices.Equal(due, want) {
		t.Errorf("%v are due, want %v", due, want)
	}
}

// The clock is the test's own, and its times are in seconds. The stop begins at 0, with a grace period of 20.
func TestLastCallLeavesHalfOfTheTime(t *testing.T) {
	const never = 1000
	for name, tt := range map[string]struct{ end, changesAt, newEnd, lastCallAt, killAt int }{
		"the whole grace":     {never, never, 0, 10, 20},
		"a short permission":  {8, never, 0, 4, 8},
		"a late renewal":      {8, 2, never, 4, 20},
		"the permission ends": {never, 2, 6, 4, 6},
	} {
		d, err := startDescendants(exec.Command("sleep", "600"), groupHints{}, func(string) {}, func(bool) {})
		if err != nil {
			t.Fatal(err)
		}
		d.stopOrder = stopOrder{hasBegun: true, waiting: map[int]bool{-1: true}} // a process that no list shows
		r := newRun(Limits{Grace: 20 * time.Second, OnExpiry: func(time.Duration) {}}, d, 0)
		r.terminate(0)
		end, lastCallAt, killAt := tt.end, never, never
		for second := 0; second < killAt; second++ {
			if second == tt.changesAt {
				end = tt.newEnd
			}
			remaining := time.Duration(end-second) * time.Second
			switch pause := r.endIfDue(time.Duration(second)*time.Second, timeLeft{remaining - r.Grace, remaining}); {
			case pause == killInterval:
				killAt = second
			case pause > askInterval:
				lastCallAt = min(lastCallAt, second)
			}
		}
		status := <-d.ended
		<-d.allGone
		if lastCallAt != tt.lastCallAt || killAt != tt.killAt || status.Signal() != syscall.SIGKILL {
			t.Errorf("%s: last call at %d, SIGKILL at %d, status %#x; want %+v", name, lastCallAt, killAt, status, tt)
		}
	}
}
