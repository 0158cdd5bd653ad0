//go:build soak

package systemgroup

import (
	"testing"
	"time"
)

func init() { overlapSeeds = 400 }

func TestHundredNodes(t *testing.T) { testGrowthAndReplacement(t, 100, 1000, 15*time.Minute) }
