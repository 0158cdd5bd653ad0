//go:build slow

package client

import (
	"testing"
	"time"
)

func TestWaitOfADayKeepsItsPlace(t *testing.T) { testWaitKeepsItsPlace(t, 24*time.Hour) }
