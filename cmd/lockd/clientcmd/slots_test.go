package clientcmd

import (
	"bytes"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

func TestStatusOfAPool(t *testing.T) {
	var out bytes.Buffer
	writeLock(&out, &api.LockState{
		LockName: api.LockName{Namespace: "lab", Lock: "phones"}, Held: true, Mode: api.Permit, Limit: 3,
		Pool: []string{"x", "y", "z"}, LastToken: 4, HoldersCount: 1, QueueLength: 1,
		Holders: []api.Holder{
			{Owner: "al", LeaseID: "1", Token: 4, Permits: 2, Slots: []int{0, 2}, Resources: []string{"x", "z"}},
		},
		Queue: []api.Waiter{{Owner: "bo", LeaseID: "2", Position: 1, Mode: api.Permit, Supersede: true}},
	}, nil)
	want := `lab/phones: 2 of 3 resources, last token 4
pool: x,y,z

HOLDER  SINCE  EXPIRES-IN  TOKEN  LEASE  METADATA  SLOTS
al      -      -           4      1      -         0=x,2=z

WAITING  POSITION  MODE           LEASE  METADATA
bo       1         permit,latest  2      -
`
	if out.String() != want {
		t.Errorf("the output is\n%s\nnot\n%s", &out, want)
	}
}

func TestWatchShowsSlots(t *testing.T) {
	for fields, want := range map[string]string{
		`"slots":[0,2]`:                       "token 4  slot 0,2\n",
		`"slots":[1],"resources":["pixel-8"]`: "token 4  slot 1=pixel-8\n",
	} {
		var out bytes.Buffer
		var w eventWatch
		w.Call = &cli.Call{Stdout: &out}
		err := w.printEvent(`{"type":"acquired","token":4,` + fields + `}`)
		if err != nil || !strings.HasSuffix(out.String(), want) {
			t.Errorf("got %q and %v, want %q", &out, err, want)
		}
	}
}
