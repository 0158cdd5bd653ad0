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
		listIn := func(format uint64) error {
			topology := *l.router.Topology()
			topology.ClusterFormat = format
			l.core.AdoptedTopology.Publish(&topology)
			_, err := l.router.ListJobs(t.Context(), lease.JobListOptions{Limit: 10})
			return err
		}
		if err := listIn(lease.JobsFormat - 1); !errors.As(err, new(*api.NotFoundError)) {
			t.Errorf("before the upgrade: %v", err)
		}
		if err := listIn(lease.JobsFormat); err != nil {
			t.Errorf("after the upgrade: %v", err)
		}
		l.own(1, 0)
		var unavailable *api.UnavailableError
		if err := listIn(lease.JobsFormat); !errors.As(err, &unavailable) {
			t.Errorf("without a quarter of the ring: %v", err)
		}
	})
}
