//go:build promtool && chaos && soak

package e2e

import "testing"

func TestSlowAlerts(t *testing.T) { runAlertScenarios(t, true) }
