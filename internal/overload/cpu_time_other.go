//go:build !linux && !darwin

package overload

import "time"

// cpuTime assumes that the process has one processor to itself, because Windows counts CPU time too coarsely.
func cpuTime() time.Duration { return time.Since(processStart) }
