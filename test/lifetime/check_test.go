package lifetime

import (
	"fmt"
	"slices"
	"testing"
)

func TestCheck(t *testing.T) {
	// The fields of a belief: client, lock, token, asked, from, until.
	tests := []struct {
		name    string
		history []belief
		want    []string
	}{
		{"empty", nil, nil},
		{"one after the other", []belief{{"A", "x", 1, 1, 2, 3}, {"B", "x", 2, 1, 4, 5}}, nil},
		{"recorded out of order", []belief{{"B", "x", 2, 1, 4, 5}, {"A", "x", 1, 1, 2, 3}}, nil},
		{"different locks", []belief{{"A", "x", 2, 1, 2, 9}, {"B", "y", 2, 3, 4, 5}, {"C", "z", 1, 6, 7, 8}}, nil},
		{"overlap", []belief{{"A", "x", 1, 1, 2, 5}, {"B", "x", 2, 1, 4, 6}}, []string{"two holders A B"}},
		{"with itself", []belief{{"A", "x", 1, 1, 2, 5}, {"A", "x", 2, 1, 4, 6}}, []string{"two holders A A"}},
		{
			"a long belief overlaps several",
			[]belief{{"A", "x", 1, 1, 2, 9}, {"B", "x", 2, 1, 3, 4}, {"C", "x", 3, 1, 5, 6}},
			[]string{"two holders A B", "two holders A C"},
		},
		{"a grant that was over when it arrived", []belief{{"A", "x", 2, 1, 3, 6}, {"B", "x", 1, 2, 4, 0}}, nil},
		{"token repeated", []belief{{"A", "x", 1, 1, 2, 3}, {"B", "x", 1, 4, 5, 6}}, []string{"token repeated A B"}},
		{
			"token repeated without a check",
			[]belief{{"A", "x", 1, 1, 2, 0}, {"B", "x", 1, 1, 3, 0}},
			[]string{"token repeated A B"},
		},
		{
			"a waiter gets a smaller token",
			[]belief{{"A", "x", 2, 1, 2, 3}, {"B", "x", 1, 1, 4, 5}},
			[]string{"token went back A B"},
		},
		{
			"a later request gets a smaller token, without a check",
			[]belief{{"A", "x", 5, 1, 2, 0}, {"B", "x", 9, 1, 4, 0}, {"C", "x", 1, 3, 5, 0}},
			[]string{"token went back A C"},
		},
		{
			"tokens grow again below the greatest",
			[]belief{{"A", "x", 9, 1, 2, 3}, {"B", "x", 1, 4, 5, 6}, {"C", "x", 2, 7, 8, 9}},
			[]string{"token went back A B", "token went back A C"},
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var got []string
			for _, v := range check(test.history) {
				got = append(got, fmt.Sprintf("%s %s %s", v.breach, v.first.Client, v.second.Client))
			}
			if !slices.Equal(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
