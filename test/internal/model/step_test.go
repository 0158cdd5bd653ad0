package model

import "testing"

func TestStepNamesAnyTransaction(t *testing.T) {
	for i, want := range []string{"T1: L has Y", "T2: K has X", "T3: L3 has Y3"} {
		if got := (Step{Text: "{T}: {L} has {X}", Transaction: uint8(i)}).String(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
