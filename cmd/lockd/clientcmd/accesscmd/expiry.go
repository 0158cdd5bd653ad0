package accesscmd

import (
	"context"
	"fmt"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
	"lockd/internal/longlease"
)

// formatExpiry returns the expiry of a token in a layout of package time, or "never".
func formatExpiry(expiry api.Time, layout string) string {
	if expiry.Equal(access.Never) {
		return "never"
	}
	return expiry.Format(layout)
}

// describeLifetime returns a text that can follow the name of a token and a comma.
func describeLifetime(expiry api.Time) string {
	if expiry.Equal(access.Never) {
		return "which never expires"
	}
	return "until " + expiry.Format(cli.ExpiryFormat)
}

// graceLeft returns for how long a token would keep working if it were rotated now. A rotation never extends a token,
// so that is less than --grace for one that expires earlier, and not positive for one that has expired.
func (c *accessCall) graceLeft(ctx context.Context, id access.TokenID) (time.Duration, error) {
	var p api.AccessPolicy
	if err := c.Read(ctx, "/v1/access", &p); err != nil {
		return 0, err
	}
	for _, t := range p.Tokens {
		if t.ID == string(id) {
			return min(c.grace, time.Until(t.ExpiresAt.Time)), nil
		}
	}
	return c.grace, nil // the rotation itself reports an unknown token
}

// remindOfCopies follows a rotation into a client's directory.
func (c *accessCall) remindOfCopies() {
	if c.oldTokenLeft <= 0 {
		fmt.Fprintln(c.Stderr, "The old token has expired. If other hosts have copies of the directory, "+
			"update them now.")
		return
	}
	fmt.Fprintf(c.Stderr, "If other hosts have copies of the directory, update them before the old token "+
		"expires, in %s.\n", longlease.FormatSpan(c.oldTokenLeft))
}
