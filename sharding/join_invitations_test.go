package sharding

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/sharding/shardpb"
)

// Earlier formats have kept invitations when their authority was replaced.
func TestStoredInvitationOfAReplacedAuthorityIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		first := startSecuredNode(t)
		text := access.NewInvitation([32]byte{1}, [access.InvitationRandomBytes]byte{2})
		i := access.Invitation{Hash: access.HashInvitation(text), Node: "n2", Uses: 1, ExpiresAt: time.Now().Add(time.Hour)}
		if _, err := first.ChangeAccess(t.Context(), access.Change{Invitation: &i}); err != nil {
			t.Fatal(err)
		}
		_, err := askToJoin(t, first, memstore.New(), "n2", text)
		if err == nil || !strings.Contains(err.Error(), "a CA that has been replaced") {
			t.Errorf("the process gets %v", err)
		}
		requireNodes(t, first, "n1")
	})
}

func TestJoinThatCannotBeAuditedIsNotAdmitted(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		first := startSecuredNode(t)
		dir := t.TempDir()
		log, err := audit.Open(filepath.Join(dir, "audit"), "n1", zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		first.cfg.AuditLog = log
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		me := &shardpb.Node{Name: "n2", Listen: "rest", PeerListen: "nowhere:1"}
		request, err := NewJoinRequest(memstore.New(), rand.Reader, me, invite(t, first, "n2", 1))
		if err != nil {
			t.Fatal(err)
		}
		_, err = first.answerJoinRequest(t.Context(), transport.PeerIdentity{}, request)
		if !errors.Is(err, transport.ErrJoinPostponed) || !strings.Contains(err.Error(), "cannot record the join") {
			t.Errorf("the process gets %v", err)
		}
		requireNodes(t, first, "n1")
	})
}
