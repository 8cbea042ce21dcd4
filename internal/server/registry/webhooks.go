package registry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// hookReadTimeout limits how long a start or a change waits for what webhooks need of the storage.
const hookReadTimeout = 5 * time.Second

func (h *Registry) newNotifier() *webhook.Notifier {
	opt := webhook.Options{
		Public: h.PublicURL, Tasks: h.Records.Tasks(), Log: h.log, Now: func() time.Time { return h.Records.Now().Time() },
		OnTeamLoss: func(l webhook.TeamLoss) {
			change := fmt.Sprintf("%s: %d lost, because %s", l.Webhook, l.Events, l.Reason)
			h.Audit.Write(access.Record{Action: access.ActionTeamWebhookLoss, User: "(registry)", Team: l.Team, Changes: []string{change}})
		},
	}
	if path := h.Settings.Storage.Embedded; path != "" {
		opt.Disk = datadir.Dir{Path: path, IsOwned: h.Storage.OwnsDirectory}
	}
	return webhook.New(h.Settings.Config, opt)
}

// startWebhooks starts the webhooks of teams, and the events of the previous run. It tries that
// before the first request, because a push that has not yet queued its event looks like another
// machine's.
func (h *Registry) startWebhooks(ctx context.Context) {
	_ = h.TeamHooks.Sync(ctx) // Run tries again.
	h.closers = append(h.closers, loop.Start(context.Background(), h.TeamHooks.Run))
	resume := func(ctx context.Context, timeout time.Duration) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return h.Notifier.Resume(ctx, webhookStorage{h.Images, h})
	}
	if isDone, _ := resume(ctx, hookReadTimeout); isDone { // The loop logs a lasting error.
		return
	}
	h.closers = append(h.closers, loop.Start(context.Background(), func(ctx context.Context) {
		resuming := h.Records.Tasks().Task("stored webhook events")
		for range loop.Every(ctx, time.Second) {
			isDone, err := resume(ctx, time.Minute)
			resuming.Report(ctx, err)
			if isDone {
				return
			}
		}
	}))
}

// Notify sends a change or a finding to the webhooks. A machine can start without its storage, so
// Notify first reads the webhooks of teams if that has not succeeded yet.
func (h *Registry) Notify(r *http.Request, e api.Event) {
	select {
	case <-h.created:
		h.TeamHooks.SyncOnce(hookReadTimeout)
	default:
	}
	h.Notifier.Notify(r, e)
}

var errStartUnchecked = errors.New("the registry has not yet compared itself with its bucket; the events wait for at most a minute")

// webhookStorage implements webhook.Storage.
type webhookStorage struct {
	*images.Store
	registry *Registry
}

func (s webhookStorage) IsPassive(ctx context.Context) (_ bool, err error) {
	h := s.registry
	mayProveBehind := false
	if h.Backup != nil {
		mayProveBehind = h.Backup.MayProveBehind() // first, so that Refresh sees the result of a check
		err = h.Backup.Refresh(ctx)
	} else {
		err = h.marks.read(ctx, h.Images)
	}
	switch {
	case options.ReadOnly(h.Settings.Config), h.backupStatus().ReadOnly != "":
		return true, nil
	case mayProveBehind && err == nil:
		return false, errStartUnchecked
	case kv.IsDamage(err): // Such a registry accepts pushes, and announces them.
		return false, nil
	}
	return false, err
}
