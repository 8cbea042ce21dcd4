package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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

// ParentsError wraps ErrNoCatalog or ErrPartialCatalog, and says which parents cannot be listed.
type ParentsError struct {
	error
	Causes map[string]error // by parent
}

func (e *ParentsError) Unwrap() error { return e.error }

// Repositories returns the registry's catalog, sorted but not validated.
//
// Many registries show their catalog only to administrators. If the catalog is unavailable or
// empty, Repositories lists the repositories below the given parents instead. A parent is a valid
// repository name, such as the name of a project. This fallback works with Harbor and with Google's
// registries. Without parents, Harbor lists all repositories that the login can see.
//
// If the catalog is unavailable and no fallback applies, the error is ErrNoCatalog. If some parent
// cannot be listed completely, the error is a *ParentsError, and Repositories still returns the
// names that it has found.
func (c *Client) Repositories(ctx context.Context, parents ...string) ([]string, error) {
	names, noCatalog := c.catalog(ctx)
	isUnavailable := errors.Is(noCatalog, ErrNoCatalog)
	mayHideParents := noCatalog == nil && len(names) == 0 && len(parents) > 0
	if !isUnavailable && !mayHideParents {
		return names, noCatalog
	}
	harbor, err := c.isHarbor(ctx)
	switch {
	case err != nil:
		return nil, err
	case harbor && len(parents) == 0:
		return c.harborCatalog(ctx)
	case len(parents) == 0:
		return nil, noCatalog
	}
	list := c.descendants
	parentsOf := make(map[string][]string) // by the name under which they are listed
	for _, parent := range parents {
		root := parent
		if harbor {
			list = c.harborRepositories
			root, _, _ = strings.Cut(parent, "/")
		}
		parentsOf[root] = append(parentsOf[root], parent)
	}
	var incomplete, partial error
	causes := make(map[string]error)
	for _, root := range slices.Sorted(maps.Keys(parentsOf)) {
		found, err := list(ctx, root)
		switch {
		case errors.Is(err, ErrUnavailable) || ctx.Err() != nil:
			return nil, cmp.Or(err, ctx.Err())
		case errors.Is(err, errNoChildren):
			err = noCatalog
			incomplete = cmp.Or(incomplete, noCatalog)
		case err != nil && len(found) > 0:
			partial = fmt.Errorf("%w: %w", ErrPartialCatalog, err)
		case err != nil:
			incomplete = fmt.Errorf("%w: %w", ErrNoCatalog, err)
		}
		names = append(names, found...)
		if err != nil {
			for _, parent := range parentsOf[root] {
				causes[parent] = err
			}
		}
	}
	slices.Sort(names)
	if len(causes) > 0 {
		return slices.Compact(names), &ParentsError{cmp.Or(partial, incomplete), causes}
	}
	return slices.Compact(names), nil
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
	isRefused := errors.As(err, new(*Error)) && !errors.Is(err, ErrUnavailable) && !errors.As(err, new(*tls.CertificateVerificationError))
	if errors.Is(err, ErrNotFound) || isRefused {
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
