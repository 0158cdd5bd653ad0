package sharding

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"io/fs"
	"slices"
	"testing"
	"time"

	"lockd/internal/access"
)

func TestDeclaredAccessStaysOnItsNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		read := access.Rules{{Verb: access.Read}}
		mustChangeAccess(t, nodes, 0, access.Change{Grant: &access.Grant{Name: "stored", Rules: read}})
		declared := &access.Declaration{Grants: []access.Grant{{Name: "declared-name", Rules: read}}}
		policyAt := func(i int) *access.Policy {
			t.Helper()
			p, err := nodes[i].AccessPolicy(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
		wantComparison := func(at int, different, missing []string) {
			t.Helper()
			time.Sleep(comparisonLifetime)
			got := nodes[at].CompareAccessFiles()
			if !slices.Equal(got.DifferentNodes, different) || !slices.Equal(got.MissingNodes, missing) {
				t.Errorf("node %d finds %+v, want %v and %v", at, got, different, missing)
			}
		}
		wantComparison(0, nil, nil)

		changed := nodes[0].AccessChanged()
		nodes[0].DeclareAccess(declared)
		select {
		case <-changed:
		default:
			t.Error("waiting requests would not be checked again")
		}
		if p := policyAt(0); p.Grants[0].Name != "declared-name" || p != policyAt(0) {
			t.Errorf("the node serves %+v, or a new policy for each request", p)
		}
		if p := policyAt(1); p.Grants[0].Name != "stored" {
			t.Errorf("another node serves %+v", p)
		}
		_, token := testToken(1, "ci", "read")
		mustChangeAccess(t, nodes, 0, access.Change{NewToken: token})
		if p := policyAt(0); p.FindToken(token.ID) == nil || p.Declared != declared {
			t.Errorf("after a stored change, the node serves %+v", p)
		}

		write, err := nodes[0].StartBackup(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var backup bytes.Buffer
		if err := write(&backup); err != nil {
			t.Fatal(err)
		}
		if saved := backupAccess(t, backup.Bytes()); !bytes.Contains(saved, []byte("stored")) ||
			bytes.Contains(saved, []byte("declared-name")) {
			t.Errorf("the backup has %q", saved)
		}

		name := func(i int) string { return nodes[i].cfg.Name }
		nodes[1].DeclareAccess(new(*declared))
		wantComparison(0, []string{name(2)}, nil)
		wantComparison(2, []string{name(0), name(1)}, nil)
		nodes[2].Close()
		wantComparison(0, nil, []string{name(2)})
	})
}

// backupAccess returns the encoded tokens and rules of a backup.
func backupAccess(t *testing.T, archive []byte) []byte {
	t.Helper()
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	text, err := fs.ReadFile(files, manifestName)
	if err != nil {
		t.Fatal(err)
	}
	var manifest struct{ Access []byte }
	if err := json.Unmarshal(text, &manifest); err != nil {
		t.Fatal(err)
	}
	return manifest.Access
}
