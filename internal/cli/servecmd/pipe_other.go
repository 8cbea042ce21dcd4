//go:build !unix

package servecmd

import "context"

// untilReaderExits has nothing to watch, because only Unix has SIGPIPE.
func untilReaderExits(parent context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(parent)
}
