package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

// inviteNode prints the commands that start a new node of a secured cluster. Neither has the invitation as an argument,
// which every user of the new machine could see.
func (c *accessCall) inviteNode(ctx context.Context) error {
	body := &api.InvitationRequest{Node: c.Args[0], Uses: c.uses, TTL: cmp.Or(c.ttl, time.Hour).String()}
	return c.Show(ctx, changeAccess(http.MethodPost, "invitations", body), func(out io.Writer, i *api.Invitation) {
		name, hint := i.Node, ""
		if strings.HasSuffix(name, "*") { // the shell would expand it
			name, hint = "NAME", fmt.Sprintf("NAME is that of the new node, like %s. ", i.Node)
		}
		fmt.Fprintf(out, "LOCKD_INVITATION=%s lockd serve --secure --name %s --listen :8080 "+
			"--peer-listen ADDRESS:7080 --join %s\n", i.Invitation, name, strings.Join(i.Join, ","))
		fmt.Fprintf(c.Stderr, "%sADDRESS is that of the new machine, as the other nodes see it. "+
			"The invitation %s ends at %s.\n", hint, i.ID, i.ExpiresAt.Format(cli.ExpiryFormat))
		fmt.Fprintf(c.Stderr, "With the Debian package, run this as root on the new machine instead:\n%s\n",
			joinCommand(i))
	})
}

// joinCommand returns the call of lockd join that uses an invitation. Unlike a variable, a here-document passes sudo.
func joinCommand(i *api.Invitation) string {
	line := "lockd join " + cli.QuoteWord(strings.Join(i.Join, ","))
	if !strings.HasSuffix(i.Node, "*") {
		line += " --name " + cli.QuoteWord(i.Node)
	}
	return line + " <<END\n" + i.Invitation + "\nEND"
}

// revoke is lockd access revoke, for a token or an invitation.
func (c *accessCall) revoke(ctx context.Context) error {
	id := strings.Trim(c.Args[0], " \t\r\n\"'\ufeff")
	switch {
	case access.IsInvitation(id): // the text is a secret, so only its id is sent
		if _, err := access.ParseInvitation(id); err != nil {
			return errors.New("this is not a whole invitation: give all of it, or its id from lockd access list")
		}
		id = string(access.IDOfInvitation(access.HashInvitation(id)))
	case !access.IsInvitationID(id):
		return c.revokeToken(ctx)
	}
	request := changeAccess(http.MethodDelete, "invitations/"+id, nil)
	return c.Show(ctx, request, func(out io.Writer, r *api.AccessRevocation) {
		fmt.Fprintf(out, "%s is revoked; nodes that have joined with it remain members\n", r.ID)
	})
}

// writeInvitations writes a table of the invitations after another one, if there are any.
func writeInvitations(out io.Writer, invitations []api.PendingInvitation) {
	if len(invitations) == 0 {
		return
	}
	var rows [][]string
	for _, i := range invitations {
		expiry := i.ExpiresAt.Format("2006-01-02 15:04")
		rows = append(rows, []string{i.ID, i.Node, fmt.Sprint(i.Uses), expiry, i.MadeBy, i.MadeByToken})
	}
	fmt.Fprintln(out)
	cli.WriteTable(out, "INVITATION NODE USES EXPIRES MAKER TOKEN", rows)
}
