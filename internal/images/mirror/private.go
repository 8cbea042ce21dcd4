package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// publicTTL is how long a repository counts as public after an anonymous request
// for it has succeeded.
const publicTTL = 24 * time.Hour

// checkPublic returns an error for a private repository, that is, one that upstream shows only with the mirror's
// credentials. Options.Private can allow such a repository. The returned error wraps the "not found" error that the
// caller passes, so that the repository appears not to exist.
func (m *Mirror) checkPublic(ctx context.Context, repository string, unknown error) error {
	if m.anonymous == nil || m.opt.Private(repository) {
		return nil
	}
	if _, ok := m.public.get(repository); ok {
		return nil
	}
	_, err := m.coalesce(ctx, newTagTimeout, "login for "+repository, func(ctx context.Context) (any, error) {
		return nil, m.anonymous.readable(ctx, repository)
	})
	var refused *Error
	switch {
	case err == nil:
		m.public.put(repository, struct{}{}, publicTTL)
		return nil
	case errors.Is(err, errNotFound), errors.As(err, &refused) && refused.denied():
		return fmt.Errorf("%s: %w: it is not public in %s (see \"private\" in mirror.registries)", repository, unknown, m.opt.Name)
	}
	return err
}

// readable returns an error unless the repository can be read. A login page is treated
// like a 404.
func (u *upstream) readable(ctx context.Context, repository string) error {
	resp, err := u.do(ctx, "GET", repository, "tags/list", map[string][]string{"n": {"1"}}, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var list struct{ Tags []string }
	if json.NewDecoder(io.LimitReader(resp.Body, maxList)).Decode(&list) != nil {
		return errProxyNotFound
	}
	return nil
}
