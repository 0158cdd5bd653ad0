package systemgroup

import (
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/internal/access"
	"lockd/sharding/shardpb"
)

// A node that joins gets the CA key, so an invitation is as good as admin, and must not outlive the access of its
// maker. Invitations are deleted by the change that ends that access, not merely checked when a node joins. So the
// list shows only those that work, and none returns when its maker gets admin again.

// RevocableInvitationsFormat is the first format in which invitations have a maker, can be revoked, and are deleted
// with their authority.
const RevocableInvitationsFormat = 6

// validateInvitationFormat refuses fields that the replicas of the command's format would ignore.
func validateInvitationFormat(cmd *shardpb.SystemCommand) error {
	c := cmd.GetChangeAccess()
	hasNewFields := c.GetRevokedInvitation() != "" || c.GetInvitation().GetMaker() != nil
	if hasNewFields && cmd.Format < RevocableInvitationsFormat {
		return errors.New("the format of the command has no revocable invitations")
	}
	return nil
}

func encodeInvitation(i *access.Invitation, m access.InvitationMaker) *shardpb.Invitation {
	encoded := &shardpb.Invitation{
		Hash: i.Hash[:], Node: i.Node, Uses: uint32(i.Uses), ExpiresAtUnixMs: i.ExpiresAt.UnixMilli(),
	}
	if m != (access.InvitationMaker{}) {
		encoded.Maker = &shardpb.InvitationMaker{
			Name: m.Name, Token: string(m.Token), Issuer: m.Issuer, Operator: m.IsOperator,
		}
	}
	return encoded
}

func decodeInvitations(encoded []*shardpb.Invitation) (invitations []access.StoredInvitation) {
	for _, i := range encoded {
		m := i.Maker
		invitations = append(invitations, access.StoredInvitation{
			Invitation: access.Invitation{
				Hash: access.SecretHash(i.Hash), Node: i.Node, Uses: int(i.Uses), ExpiresAt: time.UnixMilli(i.ExpiresAtUnixMs),
			},
			Maker: access.InvitationMaker{
				Name: m.GetName(), Token: access.TokenID(m.GetToken()), Issuer: m.GetIssuer(), IsOperator: m.GetOperator(),
			},
		})
	}
	return invitations
}

// invitationID returns the id of the invitation with a hash, which may have any length.
func invitationID(hash []byte) access.InvitationID {
	var whole access.SecretHash
	copy(whole[:], hash)
	return access.IDOfInvitation(whole)
}

// makerCheck decides whether the makers of invitations still have admin.
type makerCheck struct {
	access *shardpb.Access
	grants func() *access.Policy // decoded on demand, and without the tokens, which may be many
}

func newMakerCheck(a *shardpb.Access) makerCheck {
	return makerCheck{a, sync.OnceValue(func() *access.Policy {
		return AccessPolicy(&shardpb.Access{Secured: a.GetSecured(), Grants: a.GetGrants(), Issuers: a.GetIssuers()})
	})}
}

// limit returns an invitation as far as its maker's access allows it, or nil if the maker has lost admin.
//
// The rules of a token never change, and its expiry only moves closer. An invitation does not pass to the successor
// of a rotated token, because the reason for the rotation may be a leak. It does outlive a JWT, which lasts minutes.
func (c makerCheck) limit(i *shardpb.Invitation) *shardpb.Invitation {
	switch maker := i.Maker; {
	case maker == nil || maker.Operator:
		return i
	case maker.Token == "" && c.grants().GrantsAdmin(maker.Name, maker.Issuer):
		return i
	case maker.Token == "":
		return nil
	}
	at, found := findAccessToken(c.access.GetTokens(), i.Maker.Token)
	if !found {
		return nil
	}
	if expiry := c.access.Tokens[at].ExpiresAtUnixMs; expiry < i.ExpiresAtUnixMs {
		i = proto.CloneOf(i)
		i.ExpiresAtUnixMs = expiry
	}
	return i
}

// endInvitations deletes or shortens the invitations that a change affects. s.State.Access is the result of the
// change, and oldIssuers are those before it.
func (s *StateMachine) endInvitations(c *shardpb.ChangeAccess, oldIssuers []*shardpb.AccessIssuer) {
	changesGrants := c.Grant != nil || c.Issuer != nil || c.RemovedIssuer != ""
	if !changesGrants && c.EndedToken == "" && c.RevokedInvitation == "" {
		return
	}
	// The issuer may have been changed because its keys have leaked.
	replacesIssuer := c.Issuer != nil &&
		!slices.ContainsFunc(oldIssuers, func(old *shardpb.AccessIssuer) bool { return proto.Equal(old, c.Issuer) })
	check := newMakerCheck(s.State.Access)
	var kept []*shardpb.Invitation
	for _, i := range s.State.Invitations {
		switch {
		case c.RevokedInvitation != "" && string(invitationID(i.Hash)) == c.RevokedInvitation:
			i = nil
		case replacesIssuer && i.Maker.GetIssuer() == c.Issuer.Name:
			i = nil
		case changesGrants || i.Maker.GetToken() != "":
			i = check.limit(i)
		}
		if i != nil {
			kept = append(kept, i)
		}
	}
	s.State.Invitations = kept
}
