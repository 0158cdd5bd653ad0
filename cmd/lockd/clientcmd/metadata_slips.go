package clientcmd

import (
	"maps"
	"slices"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
)

// warnOfMetadataSlips warns of a --meta that probably does not set what it seems to. Where a line may well be right,
// only a terminal gets the warning, because cron would send it by mail.
func (o *lockOptions) warnOfMetadataSlips(line *cli.Call, names []string) {
	o.warnOfPairsAsNames(line, names)
	if o.isAtTerminal {
		for _, key := range o.linksBeforeCommas {
			cmdline.Warnf(line.Stderr, `--meta: the link in %[1]s ends at a comma, and the rest is another pair; `+
				`give each pair its own --meta, and keep a link whole with --meta '"%[1]s=LINK"'`, key)
		}
	}
	if _, isSet := overdueAfterOf(o.metadata); isSet {
		return
	}
	for _, key := range slices.Sorted(maps.Keys(o.metadata)) {
		if isMisspeltOverdueAfter(key, o.metadata[key]) {
			cmdline.Warnf(line.Stderr, "the metadata %q does not monitor the job; write overdue_after", key)
		}
	}
}

// warnOfPairsAsNames warns of "--meta a=1 b=2", where b=2 is a lock.
func (o *lockOptions) warnOfPairsAsNames(line *cli.Call, names []string) {
	words := line.Words[1:]
	for i, name := range names {
		key, _, isPair := strings.Cut(name, "=")
		if !isPair || !endsWithMeta(words[:indexOfOperand(line, words, i)]) {
			continue
		}
		mayBeMeant := len(names) == 1 || strings.Contains(key, "/")
		if o.isAtTerminal || !mayBeMeant {
			cmdline.Warnf(line.Stderr, "%s=... is the name of a lock here, not metadata; "+
				"give each pair its own --meta, or put a lock with this name before --meta", key)
		}
	}
}

func endsWithMeta(words []string) bool {
	n := len(words)
	return n >= 1 && strings.HasPrefix(words[n-1], "--meta=") || n >= 2 && words[n-2] == "--meta"
}

// isMisspeltOverdueAfter requires a fitting value, and more of the key than "after", which has other uses.
func isMisspeltOverdueAfter(key, value string) bool {
	isNear := len(key) >= len("overdue") && cli.DidYouMean(key, "", []string{api.MetadataOverdueAfter}) != ""
	return isNear && checkOverdueAfter(value) == nil
}
