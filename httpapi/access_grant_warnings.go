package httpapi

import (
	"fmt"
	"slices"
	"strings"

	"lockd/internal/access"
)

// widePatternWarnings warns of a grant that may admit more of an issuer's callers than its admin means.
func widePatternWarnings(p *access.Policy, g access.Grant) []string {
	issuer := p.IssuerOf(g.Name)
	prefix, isPattern := strings.CutSuffix(g.Name, "*")
	if issuer == nil || !isPattern || len(g.Rules) == 0 {
		return nil
	}
	// The subjects of GitHub and GitLab begin with their kind, such as "repo:", which is the same for every customer.
	claim := strings.TrimPrefix(prefix, issuer.Name+":")
	if issuer.InCluster && (claim == "" || claim == "system:" || claim == "system:serviceaccount:") {
		return []string{"every pod of the Kubernetes cluster has these rules, in whichever namespace it runs"}
	}
	if claim == "" || claim == "repo:" || claim == "project_path:" {
		return []string{fmt.Sprintf("everybody who can get a JWT from %s has these rules; if that issuer "+
			"is public, so is this cluster: name your own callers after %q", issuer.URL, prefix)}
	}
	if !strings.ContainsAny(claim[len(claim)-1:], ":/@") {
		return []string{fmt.Sprintf("this also covers names such as %q, which may be a stranger's: "+
			`end the prefix with ":" or "/"`, prefix+"-other")}
	}
	return nil
}

// replacedGrantWarnings reports what a grant takes away, and a removal that takes nothing away. p is the policy from
// before the change.
func replacedGrantWarnings(p *access.Policy, g access.Grant) (warnings []string) {
	var former access.Rules
	var narrower []string
	for _, other := range p.Grants {
		switch {
		case other.Name == g.Name:
			former = other.Rules
		case g.Matches(other.Name):
			narrower = append(narrower, other.Name)
		}
	}
	if len(g.Rules) > 0 {
		kept := g.Rules.Strings()
		dropped := slices.DeleteFunc(former.Strings(), func(rule string) bool { return slices.Contains(kept, rule) })
		if len(dropped) > 0 {
			warnings = append(warnings, "these rules replace "+joinFirst(dropped))
		}
		return warnings
	}
	if len(former) == 0 && g.Name != access.Anyone {
		warnings = append(warnings, "no grant had exactly this name; lockd access list shows the grants")
	}
	if len(narrower) > 0 {
		warnings = append(warnings, "these grants stay until they are removed by their own names: "+joinFirst(narrower))
	}
	return warnings
}
