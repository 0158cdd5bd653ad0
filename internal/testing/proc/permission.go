package proc

import "time"

// CreateUntil returns a value of --create-until that outlasts a test.
func CreateUntil() string { return time.Now().Add(12 * time.Hour).UTC().Format(time.RFC3339) }
