package main

import (
	"errors"
	"testing"

	"lockd/client"
)

type fakeClient struct{ serviceClient }

func (fakeClient) Close() error { return nil }

func TestOneLostLockFailsTheFleet(t *testing.T) {
	kept := holder{fakeClient{}, grant{release: func() error { return nil }}}
	lost := holder{fakeClient{}, grant{release: func() error { return client.ErrLost }}}
	if err := stopFleet([]holder{kept, kept}); err != nil {
		t.Fatal(err)
	}
	if err := stopFleet([]holder{kept, lost, kept}); !errors.Is(err, client.ErrLost) {
		t.Errorf("got %v, want %v", err, client.ErrLost)
	}
}
