//go:build tools

package clientcmd_test

import (
	"strings"
	"testing"

	"lockd/client"
	"lockd/internal/testing/manual"
)

func TestFreeDeviceRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("test", "#!/bin/sh\necho \"$*\"\n")
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/recipes.md", "A free GPU or test device"))
	freeze := blockTexts(t, 3, manual.Blocks(t, "docs/deployments.md", "Freeze deployments"))[0]
	job, repair := blocks[0], strings.Replace(freeze, "lock=production", "lock=lab/pixel-7", 1)
	other := patientClient(h.node)
	if _, err := other.TryLock(t.Context(), client.Exclusive("lab/iphone-15")); err != nil {
		t.Fatal(err)
	}
	h.run(0, repair)
	h.run(0, repair) // for more time
	if output := h.run(0, job); output != "--device pixel-8\n" {
		t.Errorf("beside a job and a repair: %q", output)
	}
	if _, err := other.TryLock(t.Context(), client.Exclusive("lab/pixel-8")); err != nil {
		t.Fatal(err)
	}
	h.run(0, "LOCKD_LEASE=$(cat lab+pixel-7.lease) lockd release")
	if output := h.run(0, job); output != "--device pixel-7\n" {
		t.Errorf("after the repair: %q", output)
	}
}

func TestFreeGPURecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("train", "#!/bin/sh\necho \"gpu $CUDA_VISIBLE_DEVICES\"\n")
	recipe := blockTexts(t, 2, manual.Blocks(t, "docs/recipes.md", "A free GPU or test device"))[1]
	if output := h.run(0, recipe); output != "gpu 0\n" {
		t.Errorf("alone: %q", output)
	}
	gpu := client.Permit("gpus", 4)
	gpu.Slots = true
	if _, err := patientClient(h.node).TryLock(t.Context(), gpu); err != nil {
		t.Fatal(err)
	}
	if output := h.run(0, recipe); output != "gpu 1\n" {
		t.Errorf("beside another job: %q", output)
	}
}
