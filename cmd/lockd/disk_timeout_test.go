package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"lockd/consensus/storage"
)

func TestDiskTimeoutIsValidated(t *testing.T) {
	for timeout, isValid := range map[time.Duration]bool{0: true, minDiskTimeout: true, time.Second: false, -1: false} {
		c := defaultConfig()
		c.DiskTimeout = timeout
		if err := c.Validate(); (err == nil) != isValid || !isValid && !strings.Contains(err.Error(), "disk-timeout") {
			t.Errorf("%v: got %v", timeout, err)
		}
	}
}

func TestScrapeAvoidsAStalledDisk(t *testing.T) {
	var stall time.Duration
	reads := 0
	read := unlessStalled(func() time.Duration { return stall }, func() (int, error) { reads++; return reads, nil })
	if got, err := read(); got != 1 || err != nil {
		t.Errorf("working disk: %d, %v", got, err)
	}
	stall = minDiskTimeout
	if _, err := read(); reads != 1 || !errors.Is(err, storage.ErrStalled) {
		t.Errorf("stalled disk: %d reads, %v", reads, err)
	}
}
