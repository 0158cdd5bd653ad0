package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// This file checks that a cluster comes to rest after its machines have come and gone, and then survives the loss of
// any zone.

const (
	// restTime is for how long no change may begin or end. It is longer than the pause between two inspections of the
	// controller, so that a repair which each inspection repeats is noticed.
	restTime = 12 * time.Second
	// restTimeout is the time for the repairs that are left when the clients have gone.
	restTimeout = 60 * time.Second
)

// checkClusterRests waits until the cluster has spread over its zones, and has stopped changing.
func (s *Sim) checkClusterRests() {
	if s.cfg.machines == nil || s.violation != nil {
		return
	}
	for end := s.now + restTimeout; s.violation == nil; s.runEventsUntil(s.now+time.Second/2, nil) {
		err := s.checkAtRest()
		if err == nil {
			break
		}
		if s.now >= end {
			s.reportViolation("%s after the clients have left: %w", restTimeout, err)
		}
	}
	if s.doZonesAllowLoss() {
		s.eventCounts["clusters that survive any zone"]++
	}
}

func (s *Sim) checkAtRest() error {
	if s.now-max(s.reference.lastChangeAt, s.healedAt) < restTime {
		return fmt.Errorf("the cluster keeps changing, last at %s", s.reference.lastChangeAt)
	}
	if err := s.checkChangesFinished(); err != nil {
		return err
	}
	return s.checkAnyZoneMayFail()
}

// checkAnyZoneMayFail returns an error if a group needs one zone for its majority, although it could do without.
func (s *Sim) checkAnyZoneMayFail() error {
	if !s.doZonesAllowLoss() {
		return nil
	}
	for _, zone := range slices.Sorted(maps.Keys(s.zoneSizes())) {
		isElsewhere := func(id uint64) bool { return s.machineOf(id) != nil && s.machineOf(id).namedZone != zone }
		if g := s.reference.groupWithoutMajority(isElsewhere); g != nil && zone != "" {
			return fmt.Errorf("group %d with the voters %v would not survive the loss of zone %s",
				g.Group, s.reference.votersOf(g), zone)
		}
	}
	return nil
}

// doZonesAllowLoss reports whether the groups can have their voters with only a minority in each zone. While a node
// names no zone, the system group does not give up voters for that.
func (s *Sim) doZonesAllowLoss() bool {
	sizes, replicas := s.zoneSizes(), s.reference.topology.ReplicationFactor
	if sizes[""] == len(s.nodes) {
		return false
	}
	if sizes[""] > 0 {
		replicas = len(s.nodes)
	}
	minority := (min(replicas, len(s.nodes), 5) - 1) / 2
	places := 0
	for zone, size := range sizes {
		if zone != "" {
			size = min(size, minority)
		}
		places += size
	}
	return minority > 0 && places > 2*minority
}

// zoneSizes counts the machines that name each zone, and under "" those that name none.
func (s *Sim) zoneSizes() map[string]int {
	sizes := make(map[string]int)
	for _, n := range s.nodes {
		sizes[n.namedZone]++
	}
	return sizes
}
