package lifetime

import (
	"slices"
	"testing"
	"time"
)

var threeVoters = map[string][]string{"jobs": {"a", "b", "c"}}

func TestExcuseForDamage(t *testing.T) {
	type nodes = []string
	type links = [][2]string
	for _, test := range []struct {
		name   string
		down   nodes
		cut    links
		tiedTo nodes
		want   excuse
	}{
		{"whole", nil, nil, nodes{"a"}, noExcuse},
		{"one voter and two others down", nodes{"a", "d", "e"}, nil, nil, noExcuse},
		{"two voters down", nodes{"a", "b"}, nil, nil, noMajority},
		{"one voter cut off", nil, links{{"a", "b"}, {"a", "c"}}, nil, noExcuse},
		{"all voters apart", nil, links{{"a", "b"}, {"a", "c"}, {"c", "b"}}, nil, noMajority},
		{"one voter down, the others apart", nodes{"a"}, links{{"b", "c"}}, nil, noMajority},
		{"own node down", nodes{"d"}, nil, nodes{"e", "d"}, noConnection},
		{"another node down", nodes{"a"}, nil, nodes{"d"}, noExcuse},
		{"own node cut off", nil, links{{"a", "b"}, {"a", "c"}}, nodes{"a"}, noConnection},
		{"another node cut off", nil, links{{"a", "b"}, {"a", "c"}}, nodes{"b"}, noExcuse},
		{"no link to a possible leader", nil, links{{"a", "d"}}, nodes{"d"}, noConnection},
		{"no link to a node without a vote", nil, links{{"e", "d"}}, nodes{"d"}, noExcuse},
	} {
		d := damage{down: test.down, cut: test.cut, voters: threeVoters}
		if got := d.excuseFor(position{namespace: "jobs", tiedTo: test.tiedTo}); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
		if got := d.excuseFor(position{namespace: "unknown", tiedTo: test.tiedTo}); got != noExcuse {
			t.Errorf("%s: a namespace with unknown voters has the excuse %q", test.name, got)
		}
	}
}

func TestExcuseForTwoGroups(t *testing.T) {
	apart := [][2]string{{"a", "c"}, {"a", "d"}, {"a", "e"}, {"b", "c"}, {"b", "d"}, {"b", "e"}}
	for _, test := range []struct {
		name string
		damage
		want excuse
	}{
		{"whole", damage{}, noExcuse},
		{"second group without a majority", damage{down: []string{"d", "e"}}, noMajority},
		{"majorities on different sides", damage{cut: apart}, noConnection},
		{"one link between the sides", damage{cut: apart[1:]}, noExcuse},
	} {
		test.voters = map[string][]string{"jobs": {"a", "b", "c"}, "files": {"c", "d", "e"}}
		test.systemVoters = []string{"a", "b", "c", "d", "e"}
		if got := test.excuseFor(position{namespace: "jobs", secondNamespace: "files"}); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestExcuseBehindAService(t *testing.T) {
	nodes := []string{"a", "b", "c", "d", "e"}
	for smallerSide, want := range map[[2]string]excuse{{"a", "b"}: noConnection, {"a", "d"}: noExcuse} {
		d := damage{voters: threeVoters, systemVoters: nodes}
		for _, node := range nodes {
			if !slices.Contains(smallerSide[:], node) {
				d.cut = append(d.cut, [2]string{smallerSide[0], node}, [2]string{smallerSide[1], node})
			}
		}
		if got := d.excuseFor(position{namespace: "jobs", needsReadyNode: true}); got != want {
			t.Errorf("without %v: got %q, want %q", smallerSide, got, want)
		}
		if got := d.excuseFor(position{namespace: "jobs"}); got != noExcuse {
			t.Errorf("without %v: a holder that reaches every node has the excuse %q", smallerSide, got)
		}
	}
}

func TestOutagesFollowTheDamage(t *testing.T) {
	var states []damage
	for i, down := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c"}, {"c"}, {}, {"b", "c"}} {
		states = append(states, damage{since: time.Duration(i), down: down, voters: threeVoters})
	}
	want := []outage{{noMajority, 1, 3}, {noConnection, 3, 4}, {noMajority, 5, forever}}
	if got := outagesOf(position{namespace: "jobs", tiedTo: []string{"c"}}, states); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestExcuseForLoss(t *testing.T) {
	const s = time.Second
	outages := []outage{
		{noMajority, 20 * s, 23 * s}, {noConnection, 50 * s, 80 * s}, {noMajority, 100 * s, forever},
		{testStalled, 55 * s, 57 * s},
	}
	for _, test := range []struct {
		name   string
		tenure tenure
		want   excuse
		judged time.Duration
	}{
		{"before an outage", tenure{0, s, 19 * s, 10 * s, false}, noExcuse, 18 * s},
		{"during an outage", tenure{0, s, 21 * s, 10 * s, false}, noMajority, 19 * s},
		{"at the end of the TTL", tenure{0, s, 32 * s, 10 * s, false}, noMajority, 19 * s},
		{"after a renewal", tenure{0, s, 33 * s, 10 * s, false}, noExcuse, 20 * s},
		{"at the end of a longer TTL", tenure{0, s, 40 * s, 18 * s, false}, noMajority, 19 * s},
		{"asked during an outage", tenure{22 * s, 25 * s, 30 * s, 10 * s, false}, noMajority, 0},
		{"asked after an outage", tenure{24 * s, 25 * s, 30 * s, 10 * s, false}, noExcuse, 5 * s},
		{"at the end of a long outage", tenure{40 * s, 40 * s, 82 * s, 10 * s, false}, noConnection, 10 * s},
		{"after a long outage", tenure{40 * s, 40 * s, 83 * s, 10 * s, false}, noExcuse, 11 * s},
		{"during an outage that lasts", tenure{0, 0, 500 * s, 10 * s, false}, noMajority, 56 * s},
		{"when Consul's session expires", tenure{0, s, 45 * s, 10 * s, true}, noMajority, 19 * s},
		{"after Consul's session would have expired", tenure{0, s, 46 * s, 10 * s, true}, noExcuse, 20 * s},
		{"after an outage that Consul's client rides out", tenure{0, s, 45 * s, 20 * s, true}, noExcuse, 22 * s},
	} {
		got, judged := test.tenure.excuseForLoss(outages), test.tenure.judgedTime(outages)
		if got != test.want || judged != test.judged {
			t.Errorf("%s: got %q with %v judged, want %q with %v", test.name, got, judged, test.want, test.judged)
		}
	}
}
