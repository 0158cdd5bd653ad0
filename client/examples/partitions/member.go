package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"sync"

	"lockd/client"
)

// member is one worker of a group.
type member struct {
	client     *client.Client
	group      string   // the lock that all members hold
	partitions []string // a lock for each, in the same order for all members
	// work runs while the member leads a partition. An error stops the member.
	work func(ctx context.Context, partition string, token uint64) error
}

// run takes part in the group until ctx ends, and joins again if the membership is lost.
func (m *member) run(ctx context.Context) error {
	for {
		err := m.join(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if !errors.Is(err, client.ErrLost) {
			return err
		}
		log.Print("joining again: ", err)
	}
}

// join leads the member's share for as long as one membership lasts, and returns why that has ended.
func (m *member) join(ctx context.Context) error {
	membership, err := m.client.Lock(ctx, client.Shared(m.group))
	if err != nil {
		return err
	}
	defer membership.Unlock() // if that fails, the membership expires
	ctx, stop := context.WithCancelCause(membership.Context())
	var leaders sync.WaitGroup
	defer leaders.Wait()
	defer stop(nil)

	resign := make(map[string]context.CancelFunc) // of each partition that the member leads or waits for
	for state, err := range m.client.Watch(ctx, m.group) {
		if err != nil {
			stop(err) // an earlier cause, such as a loss, stays
			break
		}
		// Unlike an owner, the id of a lease is unique, also if a member restarts before its old lease has expired.
		owners, err := m.assignment(state, membership.LeaseID())
		if err != nil {
			return err
		}
		for partition, owner := range owners {
			isMine, cancel := owner == membership.LeaseID(), resign[partition]
			if isMine && cancel == nil {
				term, cancel := context.WithCancel(ctx)
				resign[partition] = cancel
				leaders.Go(func() {
					if err := m.lead(term, partition); term.Err() == nil {
						stop(err)
					}
				})
			} else if !isMine && cancel != nil {
				cancel()
				delete(resign, partition)
			}
		}
	}
	return context.Cause(ctx)
}

// assignment returns the lease that should lead each partition.
func (m *member) assignment(group client.State, self string) (map[string]string, error) {
	if group.HoldersNext != 0 {
		return nil, fmt.Errorf("%s has %d members, which are too many to list", m.group, group.HoldersCount)
	}
	var members []string
	for _, holder := range group.Holders {
		members = append(members, holder.LeaseID)
	}
	if !slices.Contains(members, self) { // the watch can show that before the next renewal does
		return nil, fmt.Errorf("%w: %s no longer lists this member", client.ErrLost, m.group)
	}
	return assign(m.partitions, members), nil
}

// lead works on a partition whenever the member has its lock. It waits until the previous worker has stopped.
func (m *member) lead(ctx context.Context, partition string) error {
	return m.client.Lead(ctx, partition, func(ctx context.Context, token uint64) error {
		return m.work(ctx, partition, token)
	})
}
