//go:build slow

package moves

import "math"

func init() { maxStates = math.MaxInt }
