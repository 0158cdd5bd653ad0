package main

import (
	"crypto/sha256"
	"slices"
)

// assign returns the member of each partition. A partition goes to the member with the greatest hash of both names, so
// that most partitions stay where they are when a member comes or goes. Members without room are passed over, which
// keeps the shares within one of each other. members must not be empty.
func assign(partitions, members []string) map[string]string {
	members = slices.Sorted(slices.Values(members))
	share := len(partitions) / len(members)
	extras := len(partitions) % len(members) // how many more members may get one more
	owners, loads := make(map[string]string), make(map[string]int)
	for _, partition := range partitions {
		var owner, greatest string
		for _, member := range members {
			if hasRoom := loads[member] < share || loads[member] == share && extras > 0; !hasRoom {
				continue
			}
			if hash := sha256.Sum256([]byte(member + "/" + partition)); string(hash[:]) > greatest {
				owner, greatest = member, string(hash[:])
			}
		}
		owners[partition] = owner
		loads[owner]++
		if loads[owner] > share {
			extras--
		}
	}
	return owners
}
