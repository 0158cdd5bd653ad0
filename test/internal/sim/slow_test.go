//go:build slow

package sim

import "time"

func init() {
	seedDivisor = 4
	*runsFlag, *durationFlag, *strikesFlag = 20, time.Minute, 17
}
