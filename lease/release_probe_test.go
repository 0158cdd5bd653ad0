package lease

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// releaseStep returns a step of a release of the lock jobs/x. change adjusts it, and may be nil.
func releaseStep(step leasepb.ReleaseStep, change func(*leasepb.Release)) *leasepb.Command {
	cmd := multiRelease(step, "x")
	if step == leasepb.ReleaseStep_RELEASE_STEP_PROBE {
		cmd.GetRelease().ReleaseNumber, cmd.GetRelease().Namespaces = 1, []string{"jobs"}
	}
	if change != nil {
		change(cmd.GetRelease())
	}
	return cmd
}

// A step that finds nothing is admitted without room if its release ends something elsewhere, and stops late copies.
func TestR8EmptyStepOfAnEffectiveReleaseNeedsNoRoom(t *testing.T) {
	inFar := func(r *leasepb.Release) { r.Locks = append(r.Locks, &leasepb.ReleaseRef{Namespace: "far", Lock: "y"}) }
	for _, step := range []leasepb.ReleaseStep{leasepb.ReleaseStep_RELEASE_STEP_BEGIN, leasepb.ReleaseStep_RELEASE_STEP_PART} {
		t.Run(step.String(), func(t *testing.T) {
			g, id, cmd := smallGroup{State: atHome(), quota: 20_000}, numberedLease(0), releaseStep(step, inFar)
			g.fillBudget(t)
			g.fillSpare(t)
			refusal := g.apply("release", cmd)
			requireFullOfKeys(t, refusal)
			if step == leasepb.ReleaseStep_RELEASE_STEP_BEGIN && !slices.Equal(refusal.RemoteNamespaces, []string{"far"}) {
				t.Errorf("the refusal %v does not say where to probe", refusal)
			}

			cmd.GetRelease().EndsSomething = true
			if r := g.apply("release", cmd); r.Code != leasepb.Code_OK {
				t.Fatal(r)
			}
			g.apply("", acquireCommand(id, "x", 0))
			if r := g.apply("release", releaseStep(step, inFar)); r.Code != leasepb.Code_OK || g.Stats().HeldLocks != 1 {
				t.Errorf("the late copy gets %v, and %d locks are held", r, g.Stats().HeldLocks)
			}

			g.apply("", releaseCommand(id, "x"))
			for n := range g.quota / keyBytes {
				g.apply(fmt.Sprint("more", n), cmd)
			}
			requireFullOfKeys(t, g.apply("", acquireCommand(id, "x", 0))) // the keys count as locks
		})
	}
}

func TestR8ProbeFindsWhatAPartEnds(t *testing.T) {
	id, other := numberedLease(0), numberedLease(1)
	hold, part := acquireCommand(id, "x", 0), releaseStep(leasepb.ReleaseStep_RELEASE_STEP_PART, nil)
	wait := []*leasepb.Command{acquireCommand(other, "x", 0), acquireCommand(id, "x", time.Minute.Milliseconds())}
	type commands = []*leasepb.Command
	for name, c := range map[string]struct {
		before commands
		change func(*leasepb.Release)
		want   bool
	}{
		"free lock":             {},
		"holder":                {before: commands{hold}, want: true},
		"wait":                  {before: wait, want: true},
		"other holder":          {before: wait[:1]},
		"other lock":            {before: commands{acquireCommand(id, "y", 0)}},
		"other token":           {before: commands{hold}, change: func(r *leasepb.Release) { r.Locks[0].Token = 999 }},
		"all locks":             {before: commands{hold}, change: func(r *leasepb.Release) { r.Locks = nil }, want: true},
		"all of none":           {change: func(r *leasepb.Release) { r.Locks = nil }},
		"before BEGIN":          {before: commands{hold}, change: func(r *leasepb.Release) { r.ReleaseNumber = 0 }, want: true},
		"released by a copy":    {before: commands{hold, part}, want: true},
		"cancelled by a copy":   {before: append(wait[:2:2], part), want: true},
		"granted after a copy":  {before: commands{part, hold}},
		"in a second namespace": {before: commands{hold}, change: func(r *leasepb.Release) { r.Namespaces = []string{"a", "jobs"} }, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			g := newSmallGroup(2, 0)
			for _, cmd := range c.before {
				key := ""
				if cmd == part {
					key = "release"
				}
				if err := ResultError(g.apply(key, cmd)); err != nil {
					t.Fatal(err)
				}
			}
			before := encode(t, g.Snapshot())
			r := g.apply("release", releaseStep(leasepb.ReleaseStep_RELEASE_STEP_PROBE, c.change))
			if r.Code != leasepb.Code_OK || r.EndsSomething != c.want {
				t.Errorf("%v, want ends_something=%v", r, c.want)
			}
			if !bytes.Equal(encode(t, g.Snapshot()), before) {
				t.Error("the probe has changed the state")
			}
		})
	}
}

func TestR8ProbeNamesTheNamespacesOfOtherGroups(t *testing.T) {
	probe := releaseStep(leasepb.ReleaseStep_RELEASE_STEP_PROBE, func(r *leasepb.Release) { r.Namespaces = []string{"jobs", "far"} })
	r := smallGroup{State: atHome()}.apply("release", probe)
	if r.Code != leasepb.Code_OK || !slices.Equal(r.RemoteNamespaces, []string{"far"}) {
		t.Error(r)
	}
}

// S6: after a retry of a part was refused, the first send must not arrive late and release a newer grant (R8).
func TestS6RefusedPartVoidsItsEarlierSends(t *testing.T) {
	g := newSmallGroup(1, 0)
	g.fillBudget(t)
	g.fillSpare(t)
	send := func(count uint64) *leasepb.Result {
		cmd := releaseStep(leasepb.ReleaseStep_RELEASE_STEP_PART, nil)
		cmd.Request = &leasepb.Attempt{Boot: 1, Id: 1, SendCount: count}
		return g.apply("release", cmd)
	}
	requireFullOfKeys(t, send(2))
	g.apply("", acquireCommand(numberedLease(0), "x", 0))
	if r := send(1); r.Code != leasepb.Code_DROPPED || g.Stats().HeldLocks != 1 {
		t.Errorf("the late send gets %v, and %d locks are held", r, g.Stats().HeldLocks)
	}
}

func TestStepWithMalformedNamespacesIsRefused(t *testing.T) {
	for name, namespaces := range map[string][]string{
		"none":            nil,
		"too many":        slices.Repeat([]string{"jobs"}, MaxPartNamespaces+1),
		"an invalid name": {"jobs", ""},
	} {
		part := releaseStep(leasepb.ReleaseStep_RELEASE_STEP_PART, func(r *leasepb.Release) { r.Namespaces = namespaces })
		if r := (smallGroup{State: atHome()}).apply("release", part); r.Code != leasepb.Code_INVALID {
			t.Errorf("%s: %v", name, r)
		}
	}
}
