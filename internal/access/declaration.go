package access

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
)

// Declaration is what a node has loaded from its access file. Each node has its own, and none is replicated or backed
// up. It is immutable once a policy has it.
type Declaration struct {
	Path    string
	Issuers []Issuer // in order of name
	Grants  []Grant  // in order of name
	Tokens  []Token  // in order of ID
	// Warnings tell people of risky entries, and of those without an effect.
	Warnings []string
	// Fault is why the node cannot use the current file, or "". The other fields are then from the last valid one.
	Fault string
}

// Sort puts the lists into their order.
func (d *Declaration) Sort() {
	slices.SortFunc(d.Issuers, func(a, b Issuer) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Grants, func(a, b Grant) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Tokens, compareTokens)
}

func compareTokens(a, b Token) int { return cmp.Compare(a.ID, b.ID) }

// digestBits fit into the float64 of a metric.
const digestBits = 48

// Digest is the same for declarations that admit the same callers with the same rules, whatever their paths and
// comments. It is never 0, which stands for a node without a file. Nodes of different releases compare it.
func (d *Declaration) Digest() uint64 {
	h := sha256.New()
	for _, i := range d.Issuers {
		fmt.Fprintf(h, "issuer %q %q %q %q %q %q %t %t\n",
			i.Name, i.URL, i.Audience, i.NameClaim, i.JWKS, i.CA, i.RenewBySecret, i.InCluster)
	}
	for _, g := range d.Grants {
		fmt.Fprintf(h, "grant %q %q\n", g.Name, g.Rules.Strings())
	}
	for _, t := range d.Tokens {
		fmt.Fprintf(h, "token %q %q %x\n", t.Name, t.Rules.Strings(), t.Hash)
	}
	return max(binary.BigEndian.Uint64(h.Sum(nil))>>(64-digestBits), 1)
}

// WithDeclaration returns a copy of a stored policy in which the declared issuers and grants replace the stored ones,
// and the declared tokens are added.
func (p *Policy) WithDeclaration(d *Declaration) *Policy {
	merged := *p
	merged.Declared, merged.Stored = d, p
	merged.Issuers, merged.Grants = d.Issuers, d.Grants
	merged.Tokens = slices.Concat(p.Tokens, d.Tokens)
	slices.SortStableFunc(merged.Tokens, compareTokens)
	return &merged
}

// FileComparison says how the other nodes' access files compare with this node's. Having no file differs from
// having any.
type FileComparison struct {
	DifferentNodes []string
	MissingNodes   []string // have not responded
}
