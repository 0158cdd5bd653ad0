package main

import "testing"

func TestListenersHaveHalfOfTheFiles(t *testing.T) {
	for _, files := range []int{64, 256, 1024, 20_000, assumedMaxFiles} {
		s := divideFileLimit(files)
		if s.clientConns+s.peerConns != files/2 || s.peerConns < 8 || s.clientConns < s.peerConns || s.storeTables > files/4 {
			t.Errorf("of %d files: %+v", files, s)
		}
		if waits := (Config{}).callerQuotas(s.clientConns).AllWaits; waits < 1 || waits >= s.clientConns {
			t.Errorf("%d of %d connections can wait", waits, s.clientConns)
		}
	}
}
