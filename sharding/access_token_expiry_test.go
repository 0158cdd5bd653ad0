package sharding

import (
	"testing"

	"lockd/internal/access"
)

func TestAdminTokenCountsForTheAlertOnlyWhileItIsUsed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 1)
		_, admin := testToken(1, access.NodeAdmin, "admin")
		mustChangeAccess(t, nodes, 0, access.Change{NewToken: admin})
		if got := nodes[0].FirstTokenExpiry(); !got.IsZero() {
			t.Errorf("before a use: %v", got)
		}
		nodes[0].NoteTokenUse(admin.ID)
		if got := nodes[0].FirstTokenExpiry(); !got.Equal(admin.ExpiresAt) {
			t.Errorf("after a use: %v, want %v", got, admin.ExpiresAt)
		}
	})
}
