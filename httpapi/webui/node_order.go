package webui

import (
	"cmp"
	"slices"
	"strings"

	"lockd/api"
)

// sortNodes sorts the nodes, which the API lists in the order in which they joined.
func sortNodes(nodes []api.Node) {
	slices.SortFunc(nodes, func(a, b api.Node) int {
		return cmp.Or(compareNames(a.Name, b.Name), strings.Compare(a.Name, b.Name))
	})
}

// compareNames compares runs of digits by their value, so that n2 comes before n10.
func compareNames(a, b string) int {
	for a != "" && b != "" {
		restA, restB := strings.TrimLeft(a, "0123456789"), strings.TrimLeft(b, "0123456789")
		order := cmp.Compare(a[0], b[0])
		if restA != a && restB != b {
			numberA := strings.TrimLeft(strings.TrimSuffix(a, restA), "0")
			numberB := strings.TrimLeft(strings.TrimSuffix(b, restB), "0")
			order = cmp.Or(cmp.Compare(len(numberA), len(numberB)), strings.Compare(numberA, numberB))
		} else {
			restA, restB = a[1:], b[1:]
		}
		if order != 0 {
			return order
		}
		a, b = restA, restB
	}
	return cmp.Compare(len(a), len(b))
}
