package sharding

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/storage/memstore"
	"lockd/sharding/routing"
)

// founderConfig returns the settings of a node that creates a cluster alone. Its store outlives the node.
func founderConfig(t *testing.T, isSecured bool) Config {
	l := listen(t)
	defer l.Close()
	c := testConfig(t, "n1", l, unclosedStore{memstore.New()})
	c.Cluster.InitialMembers = []routing.Member{{Name: "n1", PeerAddr: l.Addr().String()}}
	if isSecured {
		_, c.Cluster.FirstToken = testToken(1, "admin", "admin")
	}
	return c
}

// grantedTokens acquires two new locks, and returns their fencing tokens.
func grantedTokens(t *testing.T, n *Node, number int) (tokens []uint64) {
	t.Helper()
	awaitReady(t, n)
	id, _, err := pair(n, number)
	if err != nil {
		t.Fatal(err)
	}
	v, err := n.ReadLease(t.Context(), id)
	if err != nil || len(v.Locks) != 2 {
		t.Fatalf("the lease is %v, %v", v, err)
	}
	return []uint64{v.Locks[0].Token, v.Locks[1].Token}
}

// R16: a new cluster may replace one that was lost without a backup.
func TestEveryNewClusterStartsFromTheClock(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, isSecured := range []bool{false, true} {
			c, log := founderConfig(t, isSecured), &logLines{}
			c.Logger = zerolog.New(log)
			earlier := mustClockCounter(t, time.Now())
			for _, token := range grantedTokens(t, openAgain(t, c), 1) {
				if token <= earlier {
					t.Errorf("secured: %v, token %d, the clock was at %d", isSecured, token, earlier)
				}
			}
			if count := log.count(`"clock":"20`); count != 1 {
				t.Errorf("secured: %v, the time is logged %d times", isSecured, count)
			}
		}
	})
}

func TestImpossibleClockRefusesOnlyTheFounding(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		existing := founderConfig(t, true)
		n := openAgain(t, existing)
		grantedTokens(t, n, 1)
		stopNode(t, n)
		time.Sleep(time.Until(clockPasses(maxFirstCounter))) // in virtual time

		fatal := make(chan error, 1)
		c := founderConfig(t, false)
		c.Fatal = func(err error) { fatal <- err }
		refused := openAgain(t, c)
		time.Sleep(time.Minute)
		if len(fatal) == 0 || refused.Topology() != nil {
			t.Fatalf("the node continues, with the topology %v", refused.Topology())
		}
		if err := <-fatal; !strings.Contains(err.Error(), "the clock shows 2058") {
			t.Errorf("the node exits with: %v", err)
		}
		grantedTokens(t, openAgain(t, existing), 2)
	})
}
