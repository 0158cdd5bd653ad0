package sharding

import (
	"testing"
	"time"

	"lockd/internal/access"
)

func TestTokenUsesOfAllNodesAreMerged(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		_, used := testToken(1, "ci", "read")
		_, unused := testToken(2, "ci", "read")
		mustChangeAccess(t, nodes, 0, access.Change{NewToken: used})
		mustChangeAccess(t, nodes, 0, access.Change{NewToken: unused})
		latest := time.Now().Add(time.Minute).Truncate(tokenUseResolution)
		nodes[0].NoteTokenUse(used.ID)
		nodes[1].core.tokenUses.note(used.ID, latest, nodes[1].Topology().AccessPolicy)
		nodes[2].NoteTokenUse(used.ID)
		for _, n := range nodes {
			uses, err := n.TokenUses(t.Context())
			if err != nil || len(uses.Last) != 1 || !uses.Last[used.ID].Equal(latest) || uses.MissingNodes != nil {
				t.Fatalf("got %+v, %v, want a use at %v", uses, err, latest)
			}
		}

		nodes[1].Close()
		uses, err := nodes[0].TokenUses(t.Context())
		if err != nil || len(uses.MissingNodes) != 1 || len(uses.Last) != 1 || uses.Since.IsZero() {
			t.Errorf("with a node down: %+v, %v", uses, err)
		}
	})
}

func TestUsesOfRevokedTokensAreForgotten(t *testing.T) {
	now := time.Unix(1000, 0)
	var table tokenUseTable
	table.start(now)
	kept := access.Token{ID: "0"}
	table.note(kept.ID, now, &access.Policy{Tokens: []access.Token{kept}})
	for number := range byte(100) {
		_, token := testToken(number, "job", "lock")
		table.note(token.ID, now, &access.Policy{Tokens: []access.Token{kept, *token}})
	}
	if last := table.report().LastUnixMs; len(last) > 4 || last["0"] != now.UnixMilli() {
		t.Errorf("the table has %v", last)
	}
}
