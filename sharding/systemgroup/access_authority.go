package systemgroup

import (
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	"lockd/api"
	"lockd/internal/pki"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The system group has the authority that signs the certificates of the nodes. Every node has
// the group's state, so every node signs its own certificate, and that of a process which joins
// through it. A new authority is trusted beside the old one until all nodes have reported its
// certificates.

// maxInvitations is the maximum of stored invitations. Expired ones give way to new ones.
const maxInvitations = 1000

// NewAuthority creates an authority that replaces another one, or nil.
func NewAuthority(replaced *pki.Authority) (*shardpb.Authority, error) {
	a, err := pki.NewAuthority(replaced)
	if err != nil {
		return nil, err
	}
	return EncodeAuthority(a)
}

// EncodeAuthority converts an authority for the log.
func EncodeAuthority(a *pki.Authority) (*shardpb.Authority, error) {
	encoded, err := a.Encode()
	hash := pki.HashKey(a.Certificate)
	return &shardpb.Authority{KeyHash: hash[:], Encoded: encoded}, err
}

// decodeAuthorities leaves out authorities that this version cannot read. All replicas must
// have the same state, so an entry is not refused for that.
func decodeAuthorities(encoded []*shardpb.Authority) (authorities []*pki.Authority) {
	for _, a := range encoded {
		if authority, err := pki.ParseAuthority(a.Encoded); err == nil {
			authorities = append(authorities, authority)
		}
	}
	return authorities
}

func encodeCertificates(authorities []*pki.Authority) (encoded []byte) {
	for _, a := range authorities {
		encoded = append(encoded, pki.EncodeCertificates(a.Certificate)...)
	}
	return encoded
}

func validateAuthority(a *shardpb.Authority) error {
	if a != nil && (len(a.KeyHash) != len(pki.KeyHash{}) || len(a.Encoded) == 0) {
		return errors.New("an authority has no key")
	}
	return nil
}

// checkAuthority returns an error if nodes could not use an authority that another one sends.
func checkAuthority(a *shardpb.Authority) error {
	if a == nil {
		return nil
	}
	decoded, err := pki.ParseAuthority(a.Encoded)
	if err != nil {
		return err
	}
	if hash := pki.HashKey(decoded.Certificate); string(hash[:]) != string(a.KeyHash) {
		return errors.New("an authority has the hash of another key")
	}
	return nil
}

func validateInvitation(i *shardpb.Invitation) error {
	if i != nil && (len(i.Hash) != sha256.Size || i.Node == "" || i.Uses == 0) {
		return errors.New("an invitation has no hash, no node or no use")
	}
	return nil
}

// replaceAuthority makes a new authority sign from now on. It returns a refusal or nil.
func (s *StateMachine) replaceAuthority(a *shardpb.Authority) *shardpb.SystemApplied {
	all := s.State.Authorities
	switch {
	case a == nil || len(all) > 0 && string(all[0].KeyHash) == string(a.KeyHash): // none, or repeated
		return nil
	case len(all) > 1 || len(all) == 1 && !s.State.Encrypted:
		return refusedResult(api.ChangeConflict, "some nodes have no certificate of the present authority yet: start them, or remove them first")
	}
	s.State.Authorities = append([]*shardpb.Authority{a}, all...)
	if !s.followsOldRule(oldLastingInvitations) {
		s.State.Invitations = nil
	}
	return nil
}

// retireAuthorities ends the trust in older authorities, and in connections without TLS, when
// all nodes have a certificate of the present authority.
func (s *StateMachine) retireAuthorities() {
	all := s.State.Authorities
	if len(all) == 0 || slices.ContainsFunc(s.State.Nodes, func(n *shardpb.Node) bool { return string(n.Authority) != string(all[0].KeyHash) }) {
		return
	}
	s.State.Authorities, s.State.Encrypted = all[:1:1], true
}

// addInvitation returns a refusal or nil.
func (s *StateMachine) addInvitation(i *shardpb.Invitation, atUnixMs int64) *shardpb.SystemApplied {
	if i == nil || s.findInvitation(i.Hash) >= 0 { // none, or repeated
		return nil
	}
	kept := s.makeRoomForInvitation(slices.Clone(s.State.Invitations), atUnixMs)
	switch {
	case len(s.State.Authorities) == 0:
		return refusedResult(api.ChangeConflict, "the cluster is open: every process can join it without an invitation")
	case len(kept) >= maxInvitations:
		return refusedResult(routing.RefusalQuotaExceeded, "there are %d invitations: revoke some, or wait until some expire", len(kept))
	}
	// The maker may have lost admin since a node has checked its request.
	if i = newMakerCheck(s.State.Access).limit(i); i == nil {
		return refusedResult(api.ChangeConflict, "the maker of the invitation no longer has admin")
	}
	s.State.Invitations = append(kept, i)
	return nil
}

// invitationRefusal returns a refusal if a new node needs an invitation and has none that is
// valid.
func (s *StateMachine) invitationRefusal(a *shardpb.AddNode, atUnixMs int64) *shardpb.SystemApplied {
	if len(s.State.Authorities) == 0 || a.HasOwnCertificate {
		return nil
	}
	i := s.findInvitation(a.Invitation)
	switch {
	case len(a.Invitation) == 0:
		return refusedResult(api.ChangeConflict, "a new node needs an invitation: lockd access invite %s", a.Node.Name)
	case i < 0 || s.State.Invitations[i].ExpiresAtUnixMs < atUnixMs:
		return refusedResult(api.ChangeConflict,
			"the invitation %s was revoked, was used or has expired: make another one with lockd access invite %s",
			invitationID(a.Invitation), a.Node.Name)
	case !matchesInvitation(s.State.Invitations[i].Node, a.Node.Name):
		return refusedResult(api.ChangeConflict, "the invitation is for node %q: start this one with that --name, or make another invitation with lockd access invite %s", s.State.Invitations[i].Node, a.Node.Name)
	case !s.State.Encrypted:
		return refusedResult(api.ChangeConflict, "the cluster is being secured: join when all its nodes have certificates")
	}
	return nil
}

func (s *StateMachine) findInvitation(hash []byte) int {
	return slices.IndexFunc(s.State.Invitations, func(i *shardpb.Invitation) bool { return string(i.Hash) == string(hash) })
}

// useInvitation takes one use from an invitation. Without one, it does nothing.
func (s *StateMachine) useInvitation(hash []byte) {
	i := s.findInvitation(hash)
	if i < 0 {
		return
	}
	left := edited(&s.State.Invitations, s.State.Invitations[i])
	if left.Uses--; left.Uses == 0 {
		s.State.Invitations = slices.Delete(s.State.Invitations, i, i+1)
	}
}

// matchesInvitation reports whether an invitation for a name, or for all that begin like one that
// ends with "*", is for a node.
func matchesInvitation(invited, node string) bool {
	prefix, isPrefix := strings.CutSuffix(invited, "*")
	return invited == node || isPrefix && strings.HasPrefix(node, prefix)
}
