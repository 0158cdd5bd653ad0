//go:build !linux

package main

import "time"

// relaxTimers has no effect: only Linux has timer slack.
func relaxTimers(time.Duration) error { return nil }
