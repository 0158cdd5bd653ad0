package clientcmd

import (
	"errors"
	"net"
	"net/http"
	"sync/atomic"

	"lockd/client"
)

// trackDoubt returns a function that reports whether a request of c may have taken effect although it failed. c must
// not have been used yet.
func trackDoubt(c *client.Client) (isInDoubt func() bool) {
	var doubt atomic.Bool
	observe := c.ObserveCall
	c.ObserveCall = func(call client.Call) {
		if call.Err != nil && !hadNoEffect(call.Err) {
			doubt.Store(true)
		}
		if observe != nil {
			observe(call)
		}
	}
	return doubt.Load
}

func hadNoEffect(err error) bool {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		isRefusal := refusal.Status < http.StatusInternalServerError || refusal.Status == http.StatusServiceUnavailable
		return isRefusal && refusal.Code != "" // a response without a code is a proxy's
	}
	failure, ok := errors.AsType[*net.OpError](err)
	return ok && failure.Op == "dial"
}
