package founding

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// maxPermissionLead is how far ahead the end of a permission may be. A date in a far future would turn R51 off.
const maxPermissionLead = 24 * time.Hour

// Permission is the operator's word that empty nodes may create a cluster (R51). The zero value permits nothing.
type Permission struct{ Until time.Time }

// permissionLayouts are RFC 3339, and the other timestamps that YAML, date and Go's templates write. As in YAML, one
// without a zone is in UTC.
var permissionLayouts = []string{
	"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07", "2006-01-02T15:04:05",
	"2006-01-02T15:04Z07:00", "2006-01-02T15:04:05 Z07:00", "2006-01-02T15:04:05 -0700 MST",
}

// ParsePermission parses the setting create-until: a time, a date that stands for the end of that day in UTC, or "".
func ParsePermission(text string) (Permission, error) {
	written := strings.ToUpper(strings.TrimSpace(text))
	if written == "" {
		return Permission{}, nil
	}
	if day, err := time.Parse(time.DateOnly, written); err == nil {
		return Permission{day.AddDate(0, 0, 1)}, nil
	}
	if strings.Index(written, " ") == len(time.DateOnly) {
		written = strings.Replace(written, " ", "T", 1)
	}
	for _, layout := range permissionLayouts {
		if until, err := time.Parse(layout, written); err == nil {
			return Permission{until.UTC()}, nil
		}
	}
	return Permission{}, fmt.Errorf("%q is neither a time such as 2027-01-08T17:00:00Z nor a date such as 2027-01-08; "+
		"for the time in an hour, run: date -u -d '+1 hour' +%%FT%%TZ", text)
}

// Check returns why no cluster may be created at a time, or nil while the permission lasts.
func (p Permission) Check(now time.Time) error {
	switch {
	case p.Until.IsZero():
		return errors.New("create-until is not set")
	case !now.Before(p.Until):
		return fmt.Errorf("create-until, %s, has passed", p)
	case p.IsPremature(now):
		return fmt.Errorf("create-until, %s, is more than a day ahead", p)
	}
	return nil
}

// IsPremature reports whether the permission is too far ahead to count. It will count during its last day.
func (p Permission) IsPremature(now time.Time) bool { return p.Until.Sub(now) > maxPermissionLead }

// String returns the end of the permission, in a form that ParsePermission accepts.
func (p Permission) String() string { return p.Until.UTC().Format(time.RFC3339) }
