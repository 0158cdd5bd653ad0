//go:build slow

package client

import "testing"

func TestCloseWhileOthersLockManyTimes(t *testing.T) { testCloseWhileOthersLock(t, 20_000) }
