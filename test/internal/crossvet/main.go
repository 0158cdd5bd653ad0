// Command crossvet is go vet for the system in GOOS, without compiling for that system:
//
//	go run -exec 'env GOOS=darwin GOARCH=arm64' ./test/internal/crossvet ./...
//
// go vet first compiles every dependency, which takes minutes if the build cache has nothing for the system. crossvet
// checks types from source, which always takes seconds.
package main

import (
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/passes/scannererr"
	"golang.org/x/tools/go/analysis/passes/sqlrowserr"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() {
	// Code that passes go vet on the system itself must pass here, and the toolchain's go vet lacks these analyzers.
	isNewer := func(a *analysis.Analyzer) bool { return a == scannererr.Analyzer || a == sqlrowserr.Analyzer }
	multichecker.Main(slices.DeleteFunc(slices.Clone(vet.Suite), isNewer)...)
}
