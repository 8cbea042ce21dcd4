package replicated

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// pauseLease is how long a pause outlasts a tool that has crashed.
const pauseLease = 30 * time.Second

// ErrPaused is the error of a change during a Pause.
var ErrPaused = errors.New(`changes are paused while "fsck --rewrite-future" runs`)

// PauseAction is a step in the life of a Pause.
type PauseAction string

// The actions are sent between members.
const (
	BeginPause PauseAction = "begin"
	RenewPause PauseAction = "renew"
	EndPause   PauseAction = "end"
)

// Pause is a lease during which a member proposes no changes, so that a tool can write alone.
type Pause struct {
	Holder string      `json:"holder"`
	Action PauseAction `json:"action"`
	// IsLocal means that the holder writes through this member, whose tools are therefore exempt.
	IsLocal bool `json:"local"`
}

type pauseState struct {
	mu      sync.RWMutex // read-locked during each proposal
	current Pause
	until   time.Time
}

// toolKey marks the context of a tool's request.
type toolKey struct{}

func asTool(ctx context.Context) context.Context { return context.WithValue(ctx, toolKey{}, true) }

// Pause begins, renews, or ends a pause, after the running proposals have ended. A renewal fails
// unless the pause has lasted without interruption.
func (s *KV) Pause(request Pause) error {
	p := &s.pause
	p.mu.Lock()
	defer p.mu.Unlock()
	isActive := time.Now().Before(p.until)
	switch {
	case isActive && p.current.Holder != request.Holder:
		return errors.New("another repair is running")
	case request.Action == EndPause:
		p.until = time.Time{}
	case request.Action == RenewPause && !isActive:
		return errors.New("the pause was interrupted; run the command again")
	default:
		p.current = request
		p.until = time.Now().Add(pauseLease)
	}
	return nil
}

// refusal returns an error if the pause forbids a proposal. The caller must hold p.mu.
func (p *pauseState) refusal(ctx context.Context) error {
	isExempt := p.current.IsLocal && ctx.Value(toolKey{}) != nil
	if isExempt || !time.Now().Before(p.until) {
		return nil
	}
	return fmt.Errorf("%w: %w", wire.ErrAgain, ErrPaused)
}
