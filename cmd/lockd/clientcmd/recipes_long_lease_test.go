//go:build tools

package clientcmd_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/manual"
)

func (h *recipeHost) listLongLeases(query string) []api.Lease {
	h.t.Helper()
	response, err := http.Get("http://" + h.node.Addr() + "/v1/leases?long=true" + query)
	if err != nil {
		h.t.Fatal(err)
	}
	defer response.Body.Close()
	var page api.LeasePage
	if err := json.NewDecoder(response.Body).Decode(&page); err != nil || response.StatusCode != http.StatusOK {
		h.t.Fatalf("%s: %v", response.Status, err)
	}
	return page.Leases
}

func TestFreezeRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("deploy", "#!/bin/sh\n")
	blocks := blockTexts(t, 3, manual.Blocks(t, "docs/deployments.md", "Freeze deployments"))
	freeze, deploy, thaw := blocks[0], blocks[1], blocks[2]
	h.run(0, "lockd acquire --ttl 24h --owner ordinary other")
	const success = "a new lease now holds production\n"
	for range 2 {
		if output := h.run(0, freeze); output != success {
			t.Errorf("a new freeze prints %q", output)
		}
		h.run(0, freeze) // finds the file of the first
		if output := h.run(75, deploy); !strings.Contains(output, "holiday freeze") || !strings.Contains(output, "until") {
			t.Errorf("the refusal: %q", output)
		}
		if l := h.listLongLeases(""); len(l) != 1 || l[0].ExpiresInMillis < (13*24*time.Hour).Milliseconds() {
			t.Errorf("long leases: %+v", l)
		}
		if l := h.listLongLeases("&owner=ordinary"); len(l) > 0 {
			t.Errorf("long leases of another owner: %+v", l)
		}
		h.run(0, thaw)
		h.run(0, deploy)
	}
	// A freeze that has ended in another way leaves its file behind.
	h.run(0, freeze)
	h.run(0, "lockd take production --reason urgent --now")
	if output := h.run(0, freeze); !strings.HasSuffix(output, success) {
		t.Errorf("a freeze after a lost one prints %q", output)
	}
	h.run(75, deploy)
}

func TestFreezeRecipeWithAnotherLock(t *testing.T) {
	h := newRecipeHost(t)
	freeze := blockTexts(t, 3, manual.Blocks(t, "docs/deployments.md", "Freeze deployments"))[0]
	h.run(0, freeze)
	other := strings.Replace(freeze, "production", "shop/eu", 1)
	h.run(0, other)
	h.run(75, "lockd run -n shop/eu -- true")
	if output := h.run(0, other); !strings.Contains(output, "it holds shop/eu") {
		t.Errorf("the renewal: %q", output)
	}
}

func TestBookingRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("deploy", "#!/bin/sh\necho deployed\n")
	blocks := blockTexts(t, 3, manual.Blocks(t, "docs/long-leases.md", "Book an environment"))
	book, ownerDeploys, otherDeploys := blocks[0], blocks[1], blocks[2]
	for _, end := range []string{
		"LOCKD_LEASE=$(cat staging.lease) lockd release", "lockd take staging --reason forgotten --now",
	} {
		h.run(0, book)
		h.run(75, book)
		h.run(75, otherDeploys)
		if output := h.run(0, ownerDeploys); !strings.Contains(output, "deployed") {
			t.Errorf("the owner's deployment: %q", output)
		}
		h.run(0, end)
		h.run(1, ownerDeploys)
		h.run(0, otherDeploys)
	}
}

func TestRebootRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("drain-and-reboot", "#!/bin/sh\nbasename \"$PWD\" >> ../reboots\n")
	h.writeFile("await-healthy", "#!/bin/sh\n[ ! -e broken ]\n")
	h.run(0, "for host in a b; do mkdir $host && ln drain-and-reboot await-healthy $host; done")
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/long-leases.md", "Reboot one host at a time"))
	reboot, boot := blocks[0], blocks[1]
	h.run(0, "cd a; "+reboot)
	h.run(75, "cd a; "+reboot)
	h.run(0, "cd b; "+boot) // as after a power loss
	h.run(1, "cd a; touch broken; "+boot)
	h.run(75, "cd b; "+reboot)
	h.run(0, "cd a; rm broken; "+boot)
	h.run(0, "cd b; "+reboot)
	h.run(0, "cd a; "+boot)
	h.run(75, "cd a; "+reboot)
	if reboots := h.readFile("reboots"); reboots != "a\nb\n" {
		t.Errorf("reboots: %q", reboots)
	}
}
