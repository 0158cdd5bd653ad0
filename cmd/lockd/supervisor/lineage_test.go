//go:build unix

package supervisor

import (
	"slices"
	"testing"
)

func TestLineage(t *testing.T) {
	const initial, usersShell, root, terminalJob, shell, worker, helper = 1, 8, 10, 9, 20, 30, 40
	// With a terminal, the command shares its group with processes that are not its own.
	at := func(id, parent int) process { return process{id: id, parent: parent, group: terminalJob} }
	in := func(id, parent, group int) process { return process{id: id, parent: parent, group: group} }
	script := []process{at(shell, root), at(worker, shell)}
	for name, tt := range map[string]struct {
		lists [][]process
		want  []int
	}{
		"a script":               {[][]process{script}, []int{shell, worker}},
		"an orphan":              {[][]process{script, {at(worker, initial)}}, []int{worker}},
		"the child of an orphan": {[][]process{script, {at(worker, initial), at(helper, worker)}}, []int{worker, helper}},
		"a reused id":            {[][]process{script, {{id: worker, parent: initial, startedAt: 1}}}, nil},
		"a zombie":               {[][]process{script, {{id: worker, parent: initial, isZombie: true}}}, nil},
		"an unseen orphan":       {[][]process{{in(worker, initial, shell)}}, []int{worker}},
		"a group outlasts its founder": {
			[][]process{{at(shell, root), in(worker, shell, worker)}, {in(helper, initial, worker)}}, []int{helper},
		},
		"a reused group":                 {[][]process{{}, {in(shell, initial, shell)}}, nil},
		"an unseen orphan at a terminal": {[][]process{{at(worker, initial), at(helper, worker)}}, []int{worker, helper}},
		"the rest of the pipeline":       {[][]process{{at(helper, usersShell), at(worker, helper)}}, nil},
		"the rest of the pipeline after the user's shell has exited": {
			[][]process{{at(helper, usersShell)}, {at(helper, initial)}}, nil,
		},
	} {
		others := []process{{id: initial, group: initial}, at(terminalJob, initial), in(root, terminalJob, root)}
		l := newLineage(root, terminalJob, others)
		l.addGroup(shell)
		for _, list := range tt.lists {
			l.update(slices.Concat(others, list), func(group int) bool {
				return slices.ContainsFunc(list, func(p process) bool { return p.group == group })
			})
		}
		var got []int
		for _, p := range l.living {
			got = append(got, p.id)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: %v, want %v", name, got, tt.want)
		}
	}
}

// The kernel says that the command's group has members, whatever the lists show.
func TestLineageOfAGroupThatIsNotEmpty(t *testing.T) {
	const root, shell, worker, wholeGroup = 10, 20, 30, -20
	orphan := process{id: worker, parent: initProcess, group: shell}
	zombie := func(id int) process { return process{id: id, parent: initProcess, group: shell, isZombie: true} }
	for name, tt := range map[string]struct {
		lists [][]process
		want  []int
	}{
		"a missed member":              {[][]process{{}}, []int{wholeGroup}},
		"the next list has it":         {[][]process{{}, {orphan}}, []int{worker}},
		"a new zombie":                 {[][]process{{zombie(shell)}}, []int{wholeGroup}},
		"a new zombie and its child":   {[][]process{{zombie(shell), orphan}}, []int{worker}},
		"a zombie that nobody reaps":   {[][]process{{zombie(shell)}, {zombie(shell)}}, nil},
		"a new zombie beside that one": {[][]process{{zombie(shell)}, {zombie(shell), zombie(worker)}}, []int{wholeGroup}},
	} {
		l := newLineage(root, 0, nil)
		l.addGroup(shell)
		for _, list := range tt.lists {
			l.update(list, func(int) bool { return true })
		}
		var got []int
		for _, p := range l.living {
			got = append(got, p.id)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: %v, want %v", name, got, tt.want)
		}
	}
}
