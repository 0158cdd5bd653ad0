package ring

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// hostsIn returns the nodes from 1 on, one for each letter, which is its zone. A dash is no zone, and a capital letter
// a node that is to be replaced.
func hostsIn(zones string) (hosts []Host) {
	for i, letter := range zones {
		h := Host{Node: uint64(i + 1), Weight: 1}
		if letter >= 'A' && letter <= 'Z' {
			h.State, letter = HostReplaceable, letter-'A'+'a'
		}
		if letter != '-' {
			h.Zone = string(letter)
		}
		hosts = append(hosts, h)
	}
	return hosts
}

// checkSpread fails if a zone has two of some nodes more than another zone that has a further host.
func checkSpread(t *testing.T, nodes []uint64, hosts []Host) {
	t.Helper()
	used, hasSpare := make(map[string]int), make(map[string]bool)
	for _, h := range hosts {
		if slices.Contains(nodes, h.Node) {
			used[h.Zone]++
		} else {
			hasSpare[h.Zone] = true
		}
	}
	for spare := range hasSpare {
		if most := slices.Max(slices.Collect(maps.Values(used))); most > used[spare]+1 {
			t.Fatalf("%v of %v: zone %s could take one more", nodes, hosts, spare)
		}
	}
}

func TestReplicasAndVotesSpreadOverZones(t *testing.T) {
	const seed = 95
	rng := rand.New(rand.NewPCG(seed, 1))
	t.Log("seed", seed)
	for range 300 {
		letters := make([]byte, 1+rng.IntN(10))
		for i := range letters {
			letters[i] = "abcd"[rng.IntN(4)]
		}
		hosts, replicas := hostsIn(string(letters)), 1+rng.IntN(6)
		blind := hostsIn("----------"[:len(letters)])
		before := Place(groupsOf(1+rng.IntN(20)), blind, 1+rng.IntN(6))
		after := Place(before, hosts, replicas)
		if again := Place(after, hosts, replicas); changed(after, again) > 0 || SpreadsBetter(again, after, hosts) {
			t.Fatalf("%s: %v becomes %v", letters, after, again)
		}
		for g, on := range after {
			checkSpread(t, on, hosts)
			own := slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool { return !slices.Contains(on, h.Node) })
			voters := ChooseVoters(before[g], own)
			checkSpread(t, voters, own)
			if again := ChooseVoters(voters, own); len(voters) != VoterCount(len(on)) || !slices.Equal(voters, again) {
				t.Fatalf("%v: voters %v, and then %v", own, voters, again)
			}
		}
		voters := ChooseSystemVoters(nil, hosts, replicas)
		checkSpread(t, voters, hosts)
		if again := ChooseSystemVoters(voters, hosts, replicas); !slices.Equal(voters, again) {
			t.Fatalf("%s: the system group's voters %v become %v", letters, voters, again)
		}
	}
}

func TestZonesComeBeforeLoad(t *testing.T) {
	nodes := []uint64{1, 2, 3, 4}
	got := loads(t, Place(groupsOf(12), hostsIn("aabc"), 3), nodes)
	if want := (map[uint64]int{1: 6, 2: 6, 3: 12, 4: 12}); !maps.Equal(got, want) {
		t.Errorf("loads %v, want %v", got, want)
	}
}

func TestZoneThatIsAwayIsReplacedAndUsedAgain(t *testing.T) {
	all, nodes := hostsIn("aabbcc"), []uint64{1, 2, 3, 4, 5, 6}
	spread := Place(groupsOf(12), all, 3)
	repaired := Place(spread, hostsIn("aabbCC"), 3)
	if load := loads(t, repaired, nodes[:4]); !even(load) || load[1] != 9 {
		t.Errorf("without zone c: %v", load)
	}
	returned := Place(repaired, all, 3)
	if !SpreadsBetter(returned, repaired, all) || !even(loads(t, returned, nodes)) {
		t.Errorf("with zone c again: %v", returned)
	}
	for _, on := range returned {
		checkSpread(t, on, all)
	}
}

func TestFewerReplicasKeepOneInEachZone(t *testing.T) {
	got := Place(Placement{1: {1, 2, 3, 4, 5}}, hostsIn("aabbcc"), 3)
	if want := []uint64{1, 3, 5}; !slices.Equal(got[1], want) {
		t.Errorf("got %v, want %v", got[1], want)
	}
}

func TestGroupWithADownReplicaIsNotSpread(t *testing.T) {
	hosts := hostsIn("aabc")
	hosts[2].State = HostDown
	if got := Place(Placement{1: {1, 2, 3}}, hosts, 3); !slices.Equal(got[1], []uint64{1, 2, 3}) {
		t.Errorf("got %v", got[1])
	}
}

func TestSystemVoters(t *testing.T) {
	type nodes = []uint64
	for _, c := range []struct {
		zones        string
		replicas     int
		voters, want nodes
	}{
		{"------", 3, nodes{2, 3, 4, 5, 6}, nodes{2, 3, 4, 5, 6}},
		{"aabc", 3, nodes{1, 2, 3}, nodes{1, 3, 4}},
		{"aaabbc", 3, nodes{1, 2, 3, 4, 5}, nodes{1, 2, 4, 5, 6}},
		{"aaabc", 3, nodes{1, 2, 3, 4, 5}, nodes{1, 4, 5}},
		{"aaabc", 5, nodes{1, 2, 3, 4, 5}, nodes{1, 2, 3, 4, 5}},
		{"aaabb", 3, nodes{1, 2, 3, 4, 5}, nodes{1, 2, 3, 4, 5}},
		{"aaa--", 3, nodes{1, 2, 3, 4, 5}, nodes{1, 2, 3, 4, 5}},
		{"aaBbc", 3, nodes{1, 2, 3, 4, 5}, nodes{1, 4, 5}},
		{"aabbCC", 3, nodes{1, 2, 3, 5, 6}, nodes{1, 2, 3, 4, 5}},
	} {
		if got := ChooseSystemVoters(c.voters, hostsIn(c.zones), c.replicas); !slices.Equal(got, c.want) {
			t.Errorf("%s with %d replicas: got %v, want %v", c.zones, c.replicas, got, c.want)
		}
	}
}
