package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// publicTTL is how long a repository counts as public after an anonymous request for it has
// succeeded.
const publicTTL = 24 * time.Hour

// checkPublic returns an error if a repository is private and Options.Private does not allow
// serving it. A repository is private if upstream shows it only with the mirror's credentials. The
// caller passes a "not found" error as unknown. checkPublic wraps that error, so that the
// repository appears not to exist.
func (m *Mirror) checkPublic(ctx context.Context, repository string, unknown error) error {
	if m.anonymous == nil || m.opt.Private(repository) {
		return nil
	}
	if _, ok := m.public.Get(repository); ok {
		return nil
	}
	_, err := m.coalesce(ctx, newTagTimeout, "login for "+repository, func(ctx context.Context) (any, error) {
		return nil, m.anonymous.Readable(ctx, repository)
	})
	var refused *remote.Error
	switch {
	case err == nil:
		m.public.Put(repository, struct{}{}, publicTTL)
		return nil
	case errors.Is(err, remote.ErrNotFound), errors.As(err, &refused) && refused.IsDenied():
		return fmt.Errorf("%s: %w: it is not public in %s (see \"private\" in mirror.registries)", repository, unknown, m.opt.Name)
	}
	return err
}
