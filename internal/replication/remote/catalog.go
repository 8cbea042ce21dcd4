package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// maxNameLength limits the length in bytes of a listed repository name. Longer names are
	// truncated. Every valid name is shorter than the limit, so truncation cannot turn an invalid
	// name into a valid one.
	maxNameLength = 300
	// maxNested limits the number of repositories that Client.descendants lists below one parent.
	maxNested = 200_000
)

// Repositories returns the registry's catalog, sorted but not validated.
//
// Many registries show their catalog only to administrators. If the catalog is unavailable or
// empty, Repositories lists the repositories below the given parents instead. A parent is a valid
// repository name, such as the name of a project. This fallback works with Harbor and with Google's
// registries.
//
// If the catalog is unavailable and no parents are given, or if a parent cannot be listed, the
// error is ErrNoCatalog. If a parent can be listed only in part, the error is ErrPartialCatalog.
// With either error, Repositories still returns the names that it has found.
func (c *Client) Repositories(ctx context.Context, parents ...string) ([]string, error) {
	names, noCatalog := c.catalog(ctx)
	if len(names) > 0 || len(parents) == 0 || noCatalog != nil && !errors.Is(noCatalog, ErrNoCatalog) {
		return names, noCatalog
	}
	harbor, err := c.isHarbor(ctx)
	if err != nil {
		return nil, err
	}
	list := c.descendants
	if harbor {
		list, parents = c.harborRepositories, slices.Clone(parents)
		for i, name := range parents {
			parents[i], _, _ = strings.Cut(name, "/")
		}
	}
	var incomplete, partial error
	for _, parent := range slices.Compact(slices.Sorted(slices.Values(parents))) {
		found, err := list(ctx, parent)
		switch {
		case errors.Is(err, ErrUnavailable) || ctx.Err() != nil:
			return nil, cmp.Or(err, ctx.Err())
		case errors.Is(err, errNoChildren):
			incomplete = cmp.Or(incomplete, noCatalog)
		case err != nil && len(found) > 0:
			partial = fmt.Errorf("%w: %w", ErrPartialCatalog, err)
		case err != nil:
			incomplete = fmt.Errorf("%w: %w", ErrNoCatalog, err)
		}
		names = append(names, found...)
	}
	slices.Sort(names)
	return slices.Compact(names), cmp.Or(partial, incomplete)
}

// catalog reads the catalog. It reports most failures as ErrNoCatalog, because the catalog of a
// large registry can time out although all other requests work. The exceptions are failures that
// affect every request: an unavailable registry and an untrusted certificate.
func (c *Client) catalog(ctx context.Context) ([]string, error) {
	names, err := c.list(ctx, "", "_catalog", func(content []byte) ([]string, error) {
		var page struct{ Repositories json.RawMessage }
		var names []string
		if err := json.Unmarshal(content, &page); err != nil || page.Repositories == nil {
			return nil, errors.New("the response is not a list of repositories")
		}
		err := jsonlimit.Unmarshal(page.Repositories, &names, maxNames)
		return names, err
	})
	var untrusted *tls.CertificateVerificationError
	if errors.Is(err, ErrNotFound) || errors.As(err, new(*Error)) && !errors.Is(err, ErrUnavailable) && !errors.As(err, &untrusted) {
		return nil, fmt.Errorf("%w: %w", ErrNoCatalog, c.unexplained(err))
	}
	return names, err
}

// errNoChildren means that a repository's tag list lacks the field "child", in which Google's
// registries name the nested repositories.
var errNoChildren = errors.New("the tag list has no list of children")

// descendants lists a repository and all repositories below it. Google's registries name the
// children of each repository in its tag list.
func (c *Client) descendants(ctx context.Context, parent string) ([]string, error) {
	names := []string{parent}
	for i := 0; i < len(names); i++ {
		if images.CheckRepository(names[i]) != nil {
			continue // The caller reports invalid names.
		}
		supported := false
		children, err := c.list(ctx, names[i], "tags/list", func(content []byte) ([]string, error) {
			var page struct{ Child []string }
			err := jsonlimit.Unmarshal(content, &page, maxNames)
			supported = page.Child != nil
			if !supported && err == nil {
				err = errLastPage
			}
			return page.Child, err
		})
		switch {
		case i == 0 && !supported && !errors.Is(err, ErrUnavailable):
			return nil, errNoChildren
		case err != nil:
			return names, fmt.Errorf("%s: %w", names[i], c.unexplained(err))
		case len(names)+len(children) > maxNested:
			return names, fmt.Errorf("%s has more than %d repositories", parent, maxNested)
		}
		for _, child := range children {
			names = append(names, names[i]+"/"+child[:min(len(child), maxNameLength)])
		}
	}
	return names, nil
}
