package trail

import (
	"errors"
	"io/fs"
	"log/slog"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Command records the changes of a local command. It is safe for concurrent use.
type Command struct {
	changes stream
	log     *slog.Logger
	warning sync.Once
}

// NewCommand returns a Command. It does no I/O, and needs no closing.
func NewCommand(dir Dir, log *slog.Logger) *Command {
	return &Command{changes: stream{dir: dir, kind: Changes, suffix: commandSuffix}, log: log}
}

// Record appends a record, and syncs it. Before the data directory exists, it does nothing, because
// a command must not create that directory in place of the server.
func (c *Command) Record(r access.Record) {
	err := errors.Join(ignore(c.changes.append(Line(r)), fs.ErrNotExist), c.changes.sync())
	if err != nil {
		c.warning.Do(func() { c.log.Warn("the audit trail lacks the records of this command", "error", err) })
	}
}
