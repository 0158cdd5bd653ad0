//go:build !slow

package virtual

// isThorough is false without the tag slow: every story runs once, and so do the users under faults.
const isThorough = false
