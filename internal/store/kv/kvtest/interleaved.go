package kvtest

import (
	"context"
	"strings"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Interleaved is a store that runs Action, such as a request to another registry, just before the
// first write of Key. Other writes of Key wait until Action has returned.
type Interleaved struct {
	kv.Store
	Key    string // a final "*" matches any suffix
	Action func()

	once sync.Once
}

// Write implements kv.Store.
func (s *Interleaved) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	prefix, isPattern := strings.CutSuffix(s.Key, "*")
	if key == s.Key || (isPattern && strings.HasPrefix(key, prefix)) {
		s.once.Do(s.Action)
	}
	return s.Store.Write(ctx, group, key, w)
}
