package routing

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// describeStep returns the step that is being sent: its kind, its namespaces, and "!" if it has EndsSomething.
func (r *releaseRig) describeStep() string {
	step := r.asked.GetRelease()
	if r.action.Done || step == nil {
		return "nothing"
	}
	text := strings.TrimPrefix(step.Step.String(), "RELEASE_STEP_")
	for _, namespace := range step.Namespaces {
		text += " " + namespaceLabel(namespace)
	}
	if step.ReleaseNumber != 0 {
		text += fmt.Sprint(" #", step.ReleaseNumber)
	}
	if step.EndsSomething {
		text += "!"
	}
	return text
}

// Each case is a release of jobs/x, a/x and far/x. It lists the steps that must be sent, each with its response.
func TestR8StepsOfAReleaseWithoutRoom(t *testing.T) {
	type exchange struct {
		step     string
		response any // a result or an error
	}
	names := newReleaseRig(t, aKey(1), "jobs/x", "a/x")
	remote := []string{names.namespaceNamed("a"), names.namespaceNamed("far")}
	var (
		begun         = &leasepb.Result{ReleaseNumber: 7, RemoteNamespaces: remote}
		begunAndEnded = &leasepb.Result{ReleaseNumber: 7, RemoteNamespaces: remote, Cancelled: true}
		homeFull      = &leasepb.Result{Code: leasepb.Code_GROUP_FULL, RemoteNamespaces: remote}
		full          = &leasepb.Result{Code: leasepb.Code_GROUP_FULL}
		tableFull     = &leasepb.Result{Code: leasepb.Code_QUOTA_EXCEEDED}
		empty         = &leasepb.Result{}
		found         = &leasepb.Result{EndsSomething: true}
		released      = names.released("far/x")
		oldKey        = &leasepb.Result{HasKeyWithoutSteps: true}
	)
	for name, c := range map[string]struct {
		exchanges []exchange
		want      error
	}{
		"full home": {exchanges: []exchange{
			{"BEGIN", homeFull}, {"PROBE a", empty}, {"PROBE far", found},
			{"BEGIN!", begun}, {"PART a #7!", empty}, {"PART far #7!", released},
		}},
		"full part": {exchanges: []exchange{
			{"BEGIN", begun}, {"PART a #7", tableFull}, {"PROBE a #7", empty}, {"PROBE far #7", found},
			{"PART a #7!", empty}, {"PART far #7!", released},
		}},
		"an effect needs no probe": {exchanges: []exchange{
			{"BEGIN", begunAndEnded}, {"PART a #7!", empty}, {"PART far #7!", empty},
		}},
		"another copy overtakes the probe": {exchanges: []exchange{
			{"BEGIN", homeFull}, {"PROBE a", empty}, {"PROBE far", empty},
			{"BEGIN", begun}, {"PART a #7", empty}, {"PART far #7", released},
		}},
		"nothing to end, full home": {want: lease.ErrGroupFull, exchanges: []exchange{
			{"BEGIN", homeFull}, {"PROBE a", empty}, {"PROBE far", empty}, {"BEGIN", homeFull},
		}},
		"nothing to end, full part": {want: lease.ErrGroupFull, exchanges: []exchange{
			{"BEGIN", begun}, {"PART a #7", empty}, {"PART far #7", full}, {"PROBE far #7", empty},
		}},
		"the holder ends after the probe": {want: lease.ErrNotHolder, exchanges: []exchange{
			{"BEGIN", homeFull}, {"PROBE a", found},
			{"BEGIN!", begun}, {"PART a #7!", empty}, {"PART far #7!", empty}, {"FORGET #7", empty},
		}},
		"S6: a probe fails before BEGIN": {want: ErrOverloaded, exchanges: []exchange{
			{"BEGIN", homeFull}, {"PROBE a", consensus.ErrOverloaded},
		}},
		"S6: a probe fails after BEGIN": {want: api.ErrOutcomeUnknown, exchanges: []exchange{
			{"BEGIN", begun}, {"PART a #7", full}, {"PROBE a #7", consensus.ErrOverloaded},
		}},
		"S6: an earlier copy may have done a later part": {want: api.ErrOutcomeUnknown, exchanges: []exchange{
			{"BEGIN", begun}, {"PART a #7", consensus.ErrOverloaded},
		}},
		"S6: an unfinished part does not list its locks": {want: api.ErrOutcomeUnknown, exchanges: []exchange{
			{"BEGIN", begun}, {"PART a #7", &leasepb.Result{RemoteNamespaces: remote[:1]}}, {"PART a #7", ErrReserved},
		}},
		"S6: a copy without steps has stored the key": {want: api.ErrOutcomeUnknown, exchanges: []exchange{
			{"BEGIN", oldKey}, {"NONE", consensus.ErrOverloaded},
		}},
		"S6: a step has an effect before the old key is found": {want: api.ErrOutcomeUnknown, exchanges: []exchange{
			{"BEGIN", begunAndEnded}, {"PART a #7!", oldKey}, {"NONE", leaseNotFound},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseRig(t, aKey(1), "jobs/x", "a/x", "far/x")
			for i, e := range c.exchanges {
				if got := r.describeStep(); got != e.step {
					t.Fatalf("step %d is %q, want %q", i, got, e.step)
				}
				if err, isError := e.response.(error); isError {
					r.fails(err)
				} else {
					r.hears(e.response.(*leasepb.Result))
				}
			}
			if _, err := r.done(); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}
