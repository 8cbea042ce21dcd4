package registry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// hookReadTimeout limits how long a start or a change waits for what webhooks need of the storage.
const hookReadTimeout = 5 * time.Second

func (h *Registry) newNotifier() *webhook.Notifier {
	opt := webhook.Options{
		Public: h.PublicURL, Tasks: h.Records.Tasks(), Log: h.log, Now: func() time.Time { return h.Records.Now().Time() },
		IsShared: h.Storage.Node == nil || h.Storage.Cluster != nil,
		OnTeamLoss: func(l webhook.TeamLoss) {
			change := fmt.Sprintf("%s: %d lost, because %s", l.Webhook, l.Events, l.Reason)
			h.Audit.Write(access.Record{Action: access.ActionTeamWebhookLoss, User: "(registry)", Team: l.Team, Changes: []string{change}})
		},
	}
	if path := h.Settings.Storage.Embedded; path != "" {
		opt.Disk = datadir.Dir{Path: path, IsOwned: h.Storage.OwnsDirectory}
	} else if path := queueDirectory(h.Settings); path != "" {
		h.queueDir = datadir.NewLockedDir(path)
		opt.Disk = h.queueDir
	}
	return webhook.New(h.Settings.Config, opt)
}

// queueDirectory returns where a registry on Elliptics groups stores its webhook events, or "".
func queueDirectory(s *config.Settings) string {
	if dir := trail.DirOf(s); !dir.IsTemporary {
		return dir.Path
	}
	state := datadir.UserState()
	file, err := filepath.Abs(s.File)
	if state == "" || s.File == "" || err != nil {
		return ""
	}
	return filepath.Join(state, "webhooks-"+digest.FromString(file).Encoded()[:16])
}

var errNoQueueDirectory = errors.New("this registry has no directory for them")

// whyEventsAreVolatile returns nil unless a restart would lose the events of a running webhook.
func (h *Registry) whyEventsAreVolatile() error {
	switch {
	case h.Settings.Storage.Embedded != "", !h.Notifier.HasWebhooks():
		return nil
	case h.queueDir == nil:
		return errNoQueueDirectory
	}
	return h.queueDir.Claim()
}

var eventsInMemory = problem.Define("webhook-queue-in-memory", problem.Notice)

// WebhookProblems reports lost events, a queue that is not stored, and the endpoints for which an
// event has waited for longer than grace.
func (h *Registry) WebhookProblems(grace time.Duration) []problem.Problem {
	list := h.Notifier.Problems(grace)
	if !h.IsDrill() {
		list = append(list, h.Notifier.LossProblems()...)
	}
	if err := h.whyEventsAreVolatile(); err != nil {
		list = append(list, eventsInMemory.New(fmt.Sprintf("Webhook events wait only in memory, so a restart loses them: %v", err),
			"Set log.audit to a file, or the variable XDG_STATE_HOME to a directory, on a persistent disk. Use a path that no other registry uses, and restart."))
	}
	return list
}

// startWebhooks starts the webhooks of teams, and the events of the previous run. It tries that
// before the first request, because a push that has not yet queued its event looks like another
// machine's.
func (h *Registry) startWebhooks(ctx context.Context) {
	_ = h.TeamHooks.Sync(ctx) // Run tries again.
	h.closers = append(h.closers, loop.Start(context.Background(), h.TeamHooks.Run))
	if err := h.whyEventsAreVolatile(); err != nil {
		h.log.Warn("webhook events wait only in memory, so a restart loses them; see the command status", "reason", err)
	}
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

// Notify sends a finding to the webhooks.
func (h *Registry) Notify(r *http.Request, e api.Event) { h.syncedNotifier().Notify(r, e) }

// notifyOfChange sends the webhook event for a change of a manifest or a tag.
func (h *Registry) notifyOfChange(ctx context.Context, c images.Change) {
	h.syncedNotifier().NotifyOfChange(requestOf(ctx), c)
}

func (h *Registry) notifyOfIntent(ctx context.Context, c images.Change) (end func()) {
	return h.syncedNotifier().Intend(requestOf(ctx), webhook.EventOf(c))
}

// requestOf returns the request that has caused an operation, or nil.
func requestOf(ctx context.Context) *http.Request {
	if x := observe.FromContext(ctx); x != nil {
		return x.Request
	}
	return nil
}

// syncedNotifier first reads the webhooks of teams if that has not succeeded yet, because a machine
// can start without its storage.
func (h *Registry) syncedNotifier() *webhook.Notifier {
	select {
	case <-h.created:
		h.TeamHooks.SyncOnce(hookReadTimeout)
	default:
	}
	return h.Notifier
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
