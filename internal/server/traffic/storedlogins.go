package traffic

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

const (
	// loginsKey names a record that exists if a registry on these groups has required logins.
	loginsKey = "elliptics-registry:logins"
	// loginsTimeout limits one attempt of SyncLogins.
	loginsTimeout = 2 * time.Second
)

// SyncLogins records in the storage that the registry requires logins, or finds out that it used
// to. A registry on groups needs that, because it has no directory in which to keep its habits.
// Once a call has succeeded, further calls do nothing.
func (w *Watcher) SyncLogins(ctx context.Context) {
	s := w.registry.Settings
	if s.Storage.Embedded != "" || options.ReadOnly(s.Config) || w.former.loginsSynced.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, loginsTimeout)
	defer cancel()
	stored, err := w.registry.Records.Load(ctx, loginsKey)
	if err == nil && len(stored) == 0 && !isOpen(s) {
		err = w.registry.Records.Save(ctx, loginsKey, []byte("required"))
	}
	if err != nil {
		return // Other checks report a failing storage.
	}
	w.former.lostLogins.Store(len(stored) > 0 && isOpen(s))
	w.former.loginsSynced.Store(true)
}
