package mirror

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// otherRegistry is a context key. It holds a requested registry that is not mirrored.
type otherRegistry struct{}

// Namespace handles the ns query parameter, in which a client names the registry that an image
// comes from. It returns the context for such a request, and reports whether the named registry is
// this mirror's upstream.
//
// If the client names another registry, the mirror fetches nothing for the request. It reports
// every tag as unknown, so that the client falls back to that registry. It still serves cached
// content by digest.
func (m *Mirror) Namespace(ctx context.Context, ns string) (context.Context, bool) {
	if slices.Contains(m.up.Names, remote.HostName(ns, m.up.URL.Scheme)) {
		return ctx, true
	}
	return context.WithValue(ctx, otherRegistry{}, ns), false
}

// CheckNamespace implements api.Proxy. A request by digest passes, because it may find cached
// content.
func (m *Mirror) CheckNamespace(ctx context.Context, repository string, isByDigest bool, unknown error) error {
	ns, isForeign := ctx.Value(otherRegistry{}).(string)
	if !isForeign {
		m.namespaces.served()
		return nil
	}
	if isByDigest {
		return nil
	}
	m.namespaces.refused(ns)
	return m.checkNamespace(ctx, repository, unknown)
}

// checkNamespace returns an error that wraps err if the client's ns query parameter named a
// registry other than this mirror's upstream. Otherwise, it returns nil.
func (m *Mirror) checkNamespace(ctx context.Context, name string, err error) error {
	if ns, ok := ctx.Value(otherRegistry{}).(string); ok {
		return fmt.Errorf("%s: %w here: this registry does not mirror %s (see proxy.aliases)", name, err, ns)
	}
	return nil
}
