//go:build wine

// Package usertest is a test as users write them with lockdtest. Package wine runs it as a Windows program.
package usertest

import (
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
)

func TestHolderNoticesALoss(t *testing.T) {
	node := lockdtest.Start(t)
	l, err := node.Client().Lock(t.Context(), client.Exclusive("w/a"))
	if err != nil {
		t.Fatal(err)
	}
	if token := node.Take("w/a"); token <= l.Token() {
		t.Errorf("the next holder has token %d, want more than %d", token, l.Token())
	}
	<-l.Context().Done()
}
