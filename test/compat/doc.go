// Package compat tests that programs written for the last release still work with the current tree.
//
// Each test observes the release and the current tree in the same way, and reduces what it sees to facts, such as
// "the field mode of this response is "shared"". Every fact of the release must hold for the current tree, which may
// have more. exceptions_test.go lists the differences that are accepted.
//
// The tests build the release from the git history, and need the tag upgrade:
//
//	go test -C test/compat -tags upgrade .
//
// The package is a module of its own, so that lockd does not depend on the tools that compare Go APIs.
package compat
