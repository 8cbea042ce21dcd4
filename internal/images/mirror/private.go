package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// publicTime is how long a repository counts as public after an anonymous request
// for it has succeeded.
const publicTime = 24 * time.Hour

// mayServe returns an error for a repository that the mirrored registry only
// shows to this registry's login, unless the configuration allows it. unknown is
// the error for missing content.
func (m *Mirror) mayServe(ctx context.Context, repository string, unknown error) error {
	if m.anonymous == nil || m.opt.Private(repository) {
		return nil
	}
	if _, ok := m.public.get(repository); ok {
		return nil
	}
	_, err := m.once(ctx, newTagTimeout, "login for "+repository, func(ctx context.Context) (any, error) {
		return nil, m.anonymous.readable(ctx, repository)
	})
	var refused *Error
	switch {
	case err == nil:
		m.public.put(repository, struct{}{}, publicTime)
		return nil
	case errors.Is(err, errNotFound), errors.As(err, &refused) && refused.denied():
		return fmt.Errorf("%s: %w: it is not public in %s (see private in mirror.registries)", repository, unknown, m.opt.Name)
	}
	return err
}

// readable fails unless a repository can be read. A page to log in says no more than a
// 404.
func (u *upstream) readable(ctx context.Context, repository string) error {
	resp, err := u.do(ctx, "GET", repository, "tags/list", map[string][]string{"n": {"1"}}, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var list struct{ Tags []string }
	if json.NewDecoder(io.LimitReader(resp.Body, maxList)).Decode(&list) != nil {
		return errNoRegistry
	}
	return nil
}
