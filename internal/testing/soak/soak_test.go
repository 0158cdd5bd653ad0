package soak

import "testing"

func TestTiers(t *testing.T) {
	t.Setenv(seedVariable, "")
	if Enabled() || Seed(7) != 7 || Size(1, 100) != 1 {
		t.Errorf("outside the soak: enabled %t, seed %d, size %d", Enabled(), Seed(7), Size(1, 100))
	}
	t.Setenv(seedVariable, "42")
	if !Enabled() || Seed(7) != 42 || Size(1, 100) != 100 {
		t.Errorf("in the soak: enabled %t, seed %d, size %d", Enabled(), Seed(7), Size(1, 100))
	}
}

func TestMalformedSeedIsRefused(t *testing.T) {
	t.Setenv(seedVariable, "new")
	defer func() {
		if recover() == nil {
			t.Error("the seed was accepted")
		}
	}()
	Seed(7)
}
