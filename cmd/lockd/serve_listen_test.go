package main

import (
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"lockd/internal/misconfig"
)

// The node must be restarted, because at boot the machine may get its address late.
func TestAddressOfAnotherMachineNamesItsSetting(t *testing.T) {
	l, err := listenLimited("peer-listen", "203.0.113.77:0", 10, zerolog.Nop())
	if err == nil {
		l.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "correct the setting peer-listen") || misconfig.Is(err) {
		t.Errorf("got %v, want an error that names the setting, and after which the node is restarted", err)
	}
}
