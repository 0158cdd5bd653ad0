package main

import (
	"testing"

	"lockd/internal/testing/manual"
)

func TestGeneratedConfigurationTable(t *testing.T) {
	manual.Generated(t, "docs/configuration.md", "config", configTable())
}
