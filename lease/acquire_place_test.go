package lease

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

// placeScript plays a leader that never forgets a place, so only the state can refuse one.
type placeScript struct {
	*script
	places map[PlaceKey]*leasepb.Place
}

func newPlaceScript(t *testing.T, format uint64) placeScript {
	s := formatScript{newScript(t), format}
	s.do("own jobs,other")
	return placeScript{s.script, make(map[PlaceKey]*leasepb.Place)}
}

func (s placeScript) run(lines string) {
	for line := range strings.SplitSeq(lines, ";") {
		s.index++
		cmd := s.build(parseCall(s.t, strings.TrimSpace(line)))
		if key, ok := PlaceKeyOf(cmd); ok && s.places[key] != nil {
			SetPlace(cmd, s.places[key])
		}
		for _, left := range s.applied(s.index, cmd).LeftPlaces {
			s.places[left.Key] = left.Place
		}
		if err := s.state.Check(); err != nil {
			s.t.Fatalf("after %q: %v", line, err)
		}
	}
}

// describe returns the holders of jobs/x, a slash, and its queue.
func (s placeScript) describe() string {
	v := s.state.Lock("jobs", "x")
	holders := convertAll(v.Holders, func(h *leasepb.Holder) string { return s.names[IDFromBytes(h.Lease)] })
	queue := convertAll(v.Queue, func(w *leasepb.Waiter) string { return s.names[IDFromBytes(w.Lease)] })
	return strings.Join(slices.Concat(holders, []string{"/"}, queue), " ")
}

func TestR43Places(t *testing.T) {
	const (
		hold     = "acquire jobs/x h oneshot;"
		early    = "acquire jobs/x early oneshot wait=9s attempt=1/8;"
		late     = "acquire jobs/x late oneshot wait=9s attempt=1/9;"
		round1   = "acquire jobs/x a1 oneshot wait=9s attempt=1/1 key=k;"
		runsOut  = "cancel jobs/x a1 attempt=1/1;"
		round2   = "acquire jobs/x a2 oneshot wait=9s attempt=1/2 key=k"
		away     = hold + early + round1 + late + runsOut
		ownRound = "create a; acquire jobs/x a wait=9s attempt=1/1 key=k;"
	)
	as := func(kind, script string) string { return strings.ReplaceAll(script, "key=k", kind+" key=k") }
	asking := func(locks, line string) string { return strings.Replace(line, "jobs/x", locks, 1) }
	for name, c := range map[string]struct{ script, want string }{
		"between earlier and later ones": {away + round2, "h / early a2 late"},
		"to a free lock": {
			hold + round1 + runsOut + "release jobs/x h;" + round2, "a2 /",
		},
		"not after its client has left": {
			hold + round1 + late + "cancel jobs/x a1 attempt=1/1 reason=client;" + round2, "h / late a2",
		},
		"not after a withdrawal": {away + "acquire jobs/x w oneshot key=k withdraw;" + round2, "h / early late"},
		"not after a forced end": {hold + round1 + late + "end a1 forced;" + round2, "h / late"},
		"not after a move":       {away + "freeze 1 jobs; thaw 1 jobs;" + round2, "h / early late a2"},
		"after an earlier move":  {"freeze 1 jobs; thaw 1 jobs;" + away + round2, "h / early a2 late"},
		"after the move of another namespace": {
			away + "freeze 1 other; thaw 1 other;" + round2, "h / early a2 late",
		},
		"superseding": {as("supersede", away+round2), "h / early a2 late"},
		"not after a newer superseding request": {
			as("supersede", away+"acquire jobs/x b oneshot supersede wait=9s attempt=1/3;"+round2), "h / early late b",
		},
		"with a lease of another group": {
			hold + "acquire jobs/x a ns=far here ticket=900 number=7 wait=9s attempt=1/1 key=k;" + late +
				"cancel jobs/x a attempt=1/1; acquire jobs/x a here wait=9s attempt=1/2 key=k",
			"h / a late",
		},
		"after another request of its lease has left too": {
			hold + ownRound + late + "acquire jobs/x a wait=9s attempt=1/2 key=other; cancel jobs/x a attempt=1/1;" +
				"cancel jobs/x a attempt=1/2; acquire jobs/x a wait=9s attempt=1/3 key=k",
			"h / a late",
		},
		"not while another request has its number": {
			hold + "acquire jobs/y g oneshot;" + ownRound + late + "acquire jobs/x a wait=9s attempt=1/2 key=other;" +
				"cancel jobs/x a attempt=1/1; acquire jobs/y a wait=9s attempt=1/3 key=k",
			"h / a late",
		},
		"shared, past a later writer": {
			asking("jobs/x:shared", hold) + early + asking("jobs/x:shared", round1) + late + runsOut +
				"cancel jobs/x early attempt=1/8;" + asking("jobs/x:shared", round2),
			"h a2 / late",
		},
		"shared, past a multi-lock that was examined": {
			"acquire jobs/y g oneshot;" + hold + asking("jobs/x:shared", round1) +
				asking("jobs/x:shared,jobs/y", late) + "acquire jobs/x w oneshot wait=9s attempt=1/7;" +
				runsOut + "release jobs/x h;" + asking("jobs/x:shared", round2),
			"a2 / late w",
		},
		"ahead of a shared multi-lock that was examined": {
			"acquire jobs/y g oneshot;" + asking("jobs/x:shared", hold) + round1 + asking("jobs/x:shared,jobs/y", late) +
				runsOut + round2 + "; release jobs/y g; cancel jobs/x a2 attempt=1/2",
			"h late /",
		},
		"permits, past a later large request": {
			asking("jobs/x:permit:2/3", hold) + asking("jobs/x:permit:2/3", early) +
				asking("jobs/x:permit:1/3", round1) + asking("jobs/x:permit:3/3", late) + runsOut +
				"cancel jobs/x early attempt=1/8;" + asking("jobs/x:permit:1/3", round2),
			"h a2 / late",
		},
		"slots": {
			asking("jobs/x:slots:1/1", hold) + asking("jobs/x:slots:1/1", round1) + asking("jobs/x:slots:1/1", late) +
				runsOut + asking("jobs/x:slots:1/1", round2) + "; release jobs/x h",
			"a2 / late",
		},
		"a multi-lock": {
			hold + asking("jobs/y,jobs/x", round1) + late + runsOut + asking("jobs/y,jobs/x", round2), "h / a2 late",
		},
		"any lock": {
			"acquire jobs/y g oneshot;" + hold +
				as("any", asking("jobs/y,jobs/x", round1)+late+runsOut+asking("jobs/y,jobs/x", round2)) +
				"; release jobs/x h",
			"a2 / late",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPlaceScript(t, Format)
			s.run(c.script)
			if got := s.describe(); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestR43WaitsThatLeaveNoPlace(t *testing.T) {
	for name, waits := range map[string]string{
		"without a key":      "acquire jobs/x a wait=9s numbered attempt=1/1 try=1",
		"overlapping rounds": "acquire jobs/x a wait=9s attempt=1/1 key=k; acquire jobs/x a wait=9s attempt=1/2 key=k",
		"several namespaces": "acquire jobs/x,far/x a wait=9s attempt=1/1 key=k",
	} {
		t.Run(name, func(t *testing.T) {
			s := newPlaceScript(t, Format)
			s.run("acquire jobs/x h oneshot; create a;" + waits)
			o := s.applied(99, s.build(parseCall(t, "cancel jobs/x a attempt=1/1 try=1")))
			if !o.Result.Cancelled || len(o.LeftPlaces) > 0 {
				t.Errorf("got %v and the places %v, want a cancellation without any", o.Result, o.LeftPlaces)
			}
		})
	}
}

func TestR43OldFormatHasNoPlaces(t *testing.T) {
	s := newPlaceScript(t, 7)
	s.run("acquire jobs/x h oneshot; acquire jobs/x a1 oneshot wait=9s attempt=1/1 key=k;" +
		"acquire jobs/x b oneshot wait=9s attempt=1/2; cancel jobs/x a1 attempt=1/1;" +
		"acquire jobs/x a2 oneshot wait=9s attempt=1/3 key=k place=1")
	if got, want := s.describe(), "h / b a2"; got != want || len(s.places) > 0 {
		t.Errorf("got %q and the places %v, want %q and none", got, s.places, want)
	}
}

func TestR43PlaceKeepsItsTimeAndNeedsFormat8(t *testing.T) {
	s := newPlaceScript(t, Format)
	s.run("acquire jobs/x h oneshot; acquire jobs/x a1 oneshot wait=9s attempt=1/1 key=k")
	queuedAt := s.state.Stats().FirstQueuedAtUnixMs
	s.run("cancel jobs/x a1 attempt=1/1; acquire jobs/x a2 oneshot wait=9s attempt=1/2 key=k")
	if got := s.state.Stats().FirstQueuedAtUnixMs; got != queuedAt || got == 0 {
		t.Errorf("queued at %d, want %d", got, queuedAt)
	}
	cmd := &leasepb.Command{Format: 7}
	if SetPlace(cmd, &leasepb.Place{}); cmd.Format != 8 {
		t.Errorf("a command with a place has format %d", cmd.Format)
	}
}

func TestR43InvalidPlaceIsIgnored(t *testing.T) {
	for name, arrival := range map[string]uint64{"zero": 0, "never issued": 99} {
		t.Run(name, func(t *testing.T) {
			s := newPlaceScript(t, Format)
			s.run("acquire jobs/x h oneshot; acquire jobs/x gone oneshot wait=9s attempt=1/1;" +
				"acquire jobs/x b oneshot wait=9s attempt=1/2; cancel jobs/x gone attempt=1/1")
			s.run(fmt.Sprint("acquire jobs/x a oneshot wait=9s attempt=1/3 key=k place=", arrival))
			s.run("acquire jobs/x c oneshot wait=9s attempt=1/4")
			if got, want := s.describe(), "h / b a c"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestR43OnlyValidKeyedWaitsHaveAPlaceKey(t *testing.T) {
	for line, want := range map[string]bool{
		"acquire jobs/x a oneshot wait=9s attempt=1/1 key=k":        true,
		"acquire jobs/x a oneshot wait=9s attempt=1/1":              false,
		"acquire jobs/x a oneshot attempt=1/1 key=k":                false,
		"acquire jobs/x,jobs/x a oneshot wait=9s attempt=1/1 key=k": false,
		"release jobs/x a key=k":                                    false,
	} {
		if _, got := PlaceKeyOf(newScript(t).build(parseCall(t, line))); got != want {
			t.Errorf("%s: has a key: %t, want %t", line, got, want)
		}
	}
}
