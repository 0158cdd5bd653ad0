package transport

import (
	"context"
	"errors"
	"net"
	"testing"

	"lockd/consensus/founding"
)

// checkedListener refuses either requests to join or the streams of members.
type checkedListener struct {
	net.Listener
	refusesJoins bool
}

var errWrongSource = errors.New("wrong source")

func (l checkedListener) CheckSource(_ net.Addr, isJoin bool) error {
	if isJoin == l.refusesJoins {
		return errWrongSource
	}
	return nil
}

func TestListenerRefusesJoinsAndServesMembers(t *testing.T) {
	cfgs := configs(t, loopback{}, 2)
	cfgs[0].Listener = checkedListener{cfgs[0].Listener, true}
	cfgs[0].ServeJoinRequest = func(context.Context, PeerIdentity, []byte) ([]byte, error) {
		t.Error("the refused request was processed")
		return nil, nil
	}
	startNode(t, cfgs[0], &fakeHandler{})
	waitLinks(t, startNode(t, cfgs[1], &fakeHandler{}))
	_, err := SendJoinRequest(t.Context(), nil, nil, cfgs[0].Listener.Addr().String(), []byte("n4"))
	if refused, ok := errors.AsType[*RefusedError](err); !ok || refused.Reason != errWrongSource.Error() {
		t.Errorf("got %v", err)
	}
}

func TestListenerThatRefusesJoinsServesInquiries(t *testing.T) {
	cfg := configs(t, loopback{}, 1)[0]
	cfg.Listener = checkedListener{cfg.Listener, true}
	cfg.ServeJoinRequest = func(context.Context, PeerIdentity, []byte) ([]byte, error) {
		return []byte(founding.Taken), nil
	}
	startNode(t, cfg, &fakeHandler{})
	inquiry, err := founding.Inquiry{From: "n2", To: "n1"}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	got, err := SendJoinRequest(t.Context(), nil, nil, cfg.Listener.Addr().String(), inquiry)
	if err != nil || founding.Standing(got) != founding.Taken {
		t.Errorf("got %q and %v", got, err)
	}
}

func TestListenerRefusesAMemberWithTheReason(t *testing.T) {
	cfgs := configs(t, loopback{}, 2)
	cfgs[0].Listener = checkedListener{cfgs[0].Listener, false}
	cfgs[0].PeerAddresses = nil // so that only n2 connects
	outcomes := make(chan string, 1)
	report := func(outcome string) {
		select {
		case outcomes <- outcome:
		default:
		}
	}
	startNode(t, cfgs[0], &fakeHandler{checkPeer: func(Hello) error {
		report("the hello reached the handler")
		return nil
	}})
	startNode(t, cfgs[1], &fakeHandler{refused: func(_ uint64, reason string) { report(reason) }})
	if got := <-outcomes; got != errWrongSource.Error() {
		t.Error(got)
	}
}
