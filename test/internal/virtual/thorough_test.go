//go:build slow

package virtual

// isThorough is true with the tag slow: stories run several times and for longer, and the users under more seeds.
const isThorough = true
