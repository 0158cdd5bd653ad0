//go:build slow

package twopc

import (
	"math"

	"lockd/internal/testing/soak"
)

func init() { maxStates = soak.Size(700_000, math.MaxInt) }
