//go:build !unix

package client

import "net"

// canProbeSockets is false, so all requests go through an http.Transport.
const canProbeSockets = false

func isReadable(net.Conn) bool { return true }
