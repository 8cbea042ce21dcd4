package backend

import (
	"context"
	"log/slog"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// GuardFiles makes a standalone node read-only while data files that it has open are removed or
// replaced. Its next start would lose the writes to them, and registries report a group that
// refuses writes. GuardFiles checks the files at each interval, until ctx ends.
func GuardFiles(ctx context.Context, n *node.Node, interval time.Duration, log *slog.Logger) {
	wereMissing := false
	for range loop.Every(ctx, interval) {
		files := nodelink.Of(n).Unlinked()
		areMissing := len(files) > 0
		if areMissing == wereMissing {
			continue
		}
		wereMissing = areMissing
		nodelink.Of(n).SetReadOnly(areMissing)
		if areMissing {
			log.Error("data files were removed or replaced, so the node is read-only; a restart loses their content, unless you move them back", "files", files)
		} else {
			log.Info("the data files are back, so the node accepts writes again")
		}
	}
}
