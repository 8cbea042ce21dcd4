package cluster

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	pausePath = "/members/pause"
	// pauseRenewal is short because a member that restarts forgets the pause, and only a failed
	// renewal stops the tool.
	pauseRenewal = 250 * time.Millisecond
)

// WhilePaused calls f while all members refuse changes, except those of tools on c.Dir. If a member
// does not answer, or restarts, WhilePaused cancels f's context, and fails.
func (c Control) WhilePaused(ctx context.Context, f func(context.Context) error) error {
	holder := rand.Text()
	send := func(action replicated.PauseAction) error {
		request := replicated.Pause{Holder: holder, Action: action, IsLocal: true}
		return c.send(context.WithoutCancel(ctx), pausePath, request, &struct{}{})
	}
	defer func() { _ = send(replicated.EndPause) }() // After a failure, the pause expires.
	if err := send(replicated.BeginPause); err != nil {
		return err
	}
	work, paused := errgroup.WithContext(ctx)
	renewing, stopRenewing := context.WithCancel(paused)
	defer stopRenewing()
	work.Go(func() error {
		defer stopRenewing()
		return f(paused)
	})
	work.Go(func() error {
		for renewing.Err() == nil {
			_ = sleep.For(renewing, pauseRenewal) // A last renewal proves that the pause has held.
			if err := send(replicated.RenewPause); err != nil {
				return err
			}
		}
		return nil
	})
	return work.Wait()
}

func (c *Cluster) servePause(w http.ResponseWriter, r *http.Request) {
	var request replicated.Pause
	if !readJSON(w, r, &request) {
		return
	}
	if err := c.pause(r.Context(), request); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	reply(w, struct{}{})
}

// pause applies a request to this member, and passes a tool's request on to all other members.
func (c *Cluster) pause(ctx context.Context, request replicated.Pause) error {
	if err := c.store.Pause(request); err != nil {
		return err
	}
	if !request.IsLocal {
		return nil
	}
	request.IsLocal = false
	var calls errgroup.Group
	for _, m := range c.membership().Members {
		if m.ID == c.identity().Member {
			continue
		}
		c.mu.Lock()
		address := c.addressOf(m.ID)
		c.mu.Unlock()
		calls.Go(func() error {
			if err := c.call(ctx, address, pausePath, request, &struct{}{}); err != nil {
				return fmt.Errorf("cannot pause the changes of %s (%s); try again when all machines run this version", quote(m.Name), reason(err))
			}
			return nil
		})
	}
	return calls.Wait()
}
