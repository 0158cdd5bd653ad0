//go:build !linux

package main

import "math"

// newCPULimitReader returns a function that reports no limit, because only Linux has cgroups.
func newCPULimitReader() func() (cores float64, err error) {
	return func() (float64, error) { return math.Inf(1), nil }
}
