package api

import (
	"strconv"
	"time"
)

// Duration returns how long the hold lasted. It is never negative, although the clocks of its two times may differ.
func (h *Hold) Duration() time.Duration { return max(h.EndedAt.Sub(h.AcquiredAt.Time), 0) }

// Succeeded reports whether the holder has reported the exit status 0.
func (h *Hold) Succeeded() bool { return h.ExitStatus != nil && *h.ExitStatus == 0 }

// DescribeEnd says how the hold has ended, such as "failed with status 3: no disk". The words are for people, and may
// change. They contain users' text, which the caller must escape.
func (h *Hold) DescribeEnd() string {
	text := h.End
	switch {
	case h.End == HoldForced && h.ForcedBy != "":
		text = "taken away by " + h.ForcedBy
	case h.End == HoldForced:
		text = "taken away"
	case h.Succeeded():
		text = "succeeded"
	case h.ExitStatus != nil:
		text = "failed with status " + strconv.Itoa(*h.ExitStatus)
	}
	if h.Reason != "" {
		text += ": " + h.Reason
	}
	return text
}
