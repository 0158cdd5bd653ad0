// With --profiles, compare adds this file to cmd/lockd, so that the product needs no profiler for its nodes. SIGUSR1
// starts a CPU profile, and SIGUSR2 writes it beside the data directory.
package main

import (
	"bytes"
	"log"
	"os"
	"os/signal"
	"runtime/pprof"
	"slices"
	"syscall"
)

func init() {
	if i := slices.Index(os.Args, "--data-dir"); i > 0 {
		signals := make(chan os.Signal, 2)
		signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
		go func() { log.Fatal(profileOnSignals(signals, os.Args[i+1]+".pprof")) }()
	}
}

func profileOnSignals(signals <-chan os.Signal, path string) error {
	for {
		var profile bytes.Buffer
		<-signals
		if err := pprof.StartCPUProfile(&profile); err != nil {
			return err
		}
		<-signals
		pprof.StopCPUProfile()
		// The file appears whole, because compare reads it as soon as it exists.
		if err := os.WriteFile(path+".new", profile.Bytes(), 0o644); err != nil {
			return err
		}
		if err := os.Rename(path+".new", path); err != nil {
			return err
		}
	}
}
