// Player applies logs to a state machine, and writes them with the hashes of each state and outcome.
//
//	player [-format N] [-outcomes] data|system INPUT OUTPUT
//
// test/upgrade builds it in the current tree and in the source of each release, so it uses only names that the
// releases have too.
package main

import (
	"flag"
	"fmt"
	"log"

	"google.golang.org/protobuf/proto"

	"lockd/internal/testing/recording"
)

var (
	format         = flag.Uint64("format", 0, "first adapt the commands to this version, which has this format")
	hashesOutcomes = flag.Bool("outcomes", false, "also hash the outcomes")
)

// A machine is the state machine of a group.
type machine interface {
	newCommand() proto.Message
	restore(snapshot []byte) error
	apply(e recording.Entry) (outcome any, err error)
	encode() ([]byte, error)
}

// machines has the constructors by kind. Each file adds its own, so that a release can be built without one.
var machines = make(map[string]func() machine)

func main() {
	flag.Parse()
	newMachine := machines[flag.Arg(0)]
	if newMachine == nil || flag.NArg() != 3 {
		log.Fatal("usage: player [-format N] [-outcomes] data|system INPUT OUTPUT")
	}
	logs, err := recording.Read(flag.Arg(1))
	if err != nil {
		log.Fatal(err)
	}
	for i := range logs {
		// Tests also have damaged states, and commands that crash a release. The log then ends early.
		if logs[i].Entries, err = play(newMachine(), logs[i]); err != nil {
			log.Printf("log %d ends after %d entries: %v", i, len(logs[i].Entries), err)
		}
	}
	if err := recording.Write(flag.Arg(2), logs); err != nil {
		log.Fatal(err)
	}
}

// play returns the entries that m has applied, also after an error.
func play(m machine, l recording.Log) (played []recording.Entry, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	if l.Snapshot != nil {
		if err := m.restore(l.Snapshot); err != nil {
			return nil, err
		}
	}
	for _, e := range l.Entries {
		if *format != 0 {
			if e.Command, err = adapt(e.Command, m.newCommand(), *format); err != nil {
				return played, err
			}
			if e.Command == nil {
				continue
			}
		}
		outcome, err := m.apply(e)
		if err != nil {
			return played, err
		}
		state, err := m.encode()
		if err != nil {
			return played, err
		}
		e.StateHash = recording.Hash(state)
		if *hashesOutcomes {
			e.OutcomeHash = hashOutcome(outcome)
		}
		played = append(played, e)
	}
	return played, nil
}
