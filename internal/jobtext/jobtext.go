// Package jobtext has the short texts that lockd jobs and the web's lists of jobs share. They can contain users' text,
// which the caller must escape.
package jobtext

import (
	"lockd/api"
	"lockd/internal/hostleases"
	"lockd/internal/longlease"
)

// plainFailureReason is what lockd run reports if it knows no more than the exit status.
const plainFailureReason = "the command failed"

// Run returns a text such as "failed with status 3 on web-2, after 4m". Reason has the rest.
func Run(run api.Hold) string {
	run.Reason, run.ForcedBy = "", ""
	return run.DescribeEnd() + Place(run.Owner) + ", after " + longlease.FormatSpan(run.Duration())
}

// Reason returns why a run has failed, or "" if that adds nothing to Run. It cuts a reason that is too long for a list.
func Reason(run api.Hold) string {
	const maxRunes = 60
	if run.Succeeded() || run.Reason == plainFailureReason {
		return ""
	}
	if runes := []rune(run.Reason); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "..."
	}
	return run.Reason
}

// Place returns " on HOST", or else as much as an owner's text says.
func Place(owner string) string {
	if owner == "" {
		return ""
	}
	if host := hostleases.HostOf(owner); host != "" {
		return " on " + host
	}
	return " (" + owner + ")"
}
