package main

import (
	"path/filepath"
	"slices"
)

// containerVariable is set by the image. It changes a default, because LOCKD_LISTEN in the image would override the
// user's configuration file, and a flag in its command would be lost as soon as the user passes another one.
const containerVariable = "LOCKD_CONTAINER"

// containerListen is the default of --listen in a container, whose loopback no published port reaches.
const containerListen = "0.0.0.0:8080"

// bridgePattern matches the network bridges that the process can see. Tests replace it.
var bridgePattern = "/sys/class/net/*/bridge"

// hasContainerNetwork reports whether the node runs in its image, in a network of its own. With "--network host" it
// sees Docker's bridge, and must not open itself to the host's networks unasked.
func hasContainerNetwork(environ []string) bool {
	if !slices.Contains(environ, containerVariable+"=true") {
		return false
	}
	bridges, err := filepath.Glob(bridgePattern)
	return err == nil && len(bridges) == 0
}
