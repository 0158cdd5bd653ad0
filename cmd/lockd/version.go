package main

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"lockd/lease"
)

// version is set by the commit of each release, which has the subject "lockd" and the
// version. The next commit sets the following version with "-dev".
const version = "v0.13.0-dev"

// buildRevision returns the commit that the go command has stored in the binary. Without a
// repository, it is "unknown".
func buildRevision() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return s.Value[:min(12, len(s.Value))]
			}
		}
	}
	return "unknown"
}

// versionText identifies the source code and the compiler of this binary.
func versionText() string {
	return fmt.Sprintf("lockd %s (format %d, revision %s, %s)", version, lease.Format, buildRevision(), runtime.Version())
}
