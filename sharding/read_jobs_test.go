package sharding

import (
	"errors"
	"testing"
	"testing/synctest"

	"lockd/api"
	"lockd/lease"
)

func TestUnknownJobsAreNoEmptyList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListed(t)
		list := func() error {
			_, err := l.router.ListJobs(t.Context(), lease.JobListOptions{Limit: 10})
			return err
		}
		if err := list(); err != nil {
			t.Errorf("with the whole ring: %v", err)
		}
		l.own(1, 0)
		var unavailable *api.UnavailableError
		if err := list(); !errors.As(err, &unavailable) {
			t.Errorf("without a quarter of the ring: %v", err)
		}
	})
}
