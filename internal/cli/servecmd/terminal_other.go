//go:build !unix

package servecmd

import (
	"context"
	"io"
)

// untilTerminalCloses has nothing to watch on Windows, where a closed console arrives as SIGTERM.
func untilTerminalCloses(parent context.Context, _ io.Writer) (context.Context, context.CancelFunc) {
	return context.WithCancel(parent)
}
