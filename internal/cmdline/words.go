package cmdline

import "context"

type wordsKey struct{}

// WithWords returns a context that carries a command line, because cobra does not pass it on to a command.
func WithWords(ctx context.Context, words []string) context.Context {
	return context.WithValue(ctx, wordsKey{}, words)
}

// Words returns the whole line as it was typed, without the program.
func Words(ctx context.Context) []string {
	words, _ := ctx.Value(wordsKey{}).([]string)
	return words
}
