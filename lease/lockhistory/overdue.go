package lockhistory

import "strings"

// maxOverdueBytes bounds Runs.OverdueAfter. No time that people write is longer.
const maxOverdueBytes = 32

// Monitoring is what one hold says about the monitoring of its job. The zero value says nothing.
type Monitoring struct {
	isSet bool
	text  string
}

// OverdueAfter returns the Monitoring of a hold that has this value in its metadata. The value is not parsed, so the
// spelling of times is no part of the data format. One that is too long is cut so that it cannot pass for a time.
func OverdueAfter(value string) Monitoring {
	const ellipsis = "…"
	value = strings.Trim(value, " \t\r\n")
	if len(value) > maxOverdueBytes {
		value = strings.ToValidUTF8(value[:maxOverdueBytes-len(ellipsis)], "") + ellipsis
	}
	return Monitoring{isSet: true, text: strings.Clone(value)} // a substring would keep the whole value in memory
}

// Text returns the value as it is stored.
func (m Monitoring) Text() string { return m.text }

// Retires reports whether the hold ends the monitoring of its job.
func (m Monitoring) Retires() bool { return strings.EqualFold(m.text, "never") }

// Monitors reports whether the job is monitored after the hold. That is so even if the value is no time.
func (m Monitoring) Monitors() bool { return m.isSet && !m.Retires() }
