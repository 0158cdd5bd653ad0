package main

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestOnlyAFounderWithAChosenPeerAddressListens(t *testing.T) {
	const usual = 1250 * time.Millisecond
	for _, tt := range []struct {
		args, environ string
		want          time.Duration
	}{
		{"", "", 0},
		{"--peer-listen 127.0.0.1:0", "", 0},
		{"--peer-listen 127.0.0.1:7080", "", usual},
		{"", "LOCKD_PEER_LISTEN=:7080", usual},
		{"--advertise-peer n1:7080", "", usual},
		{"--cluster n1=n1:7080 --election 2s", "", 5 * time.Second},
	} {
		c, flags := defaultConfig(), pflag.NewFlagSet("", pflag.ContinueOnError)
		c.bindFlags(flags)
		if err := flags.Parse(strings.Fields(tt.args)); err != nil {
			t.Fatal(err)
		}
		if err := c.load(flags, strings.Fields(tt.environ)); err != nil {
			t.Fatal(err)
		}
		if got := c.founderListenTime(); got != tt.want {
			t.Errorf("%s %s: %v, want %v", tt.environ, tt.args, got, tt.want)
		}
	}
}
