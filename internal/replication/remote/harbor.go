package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// harborPageSize is the largest page size that Harbor's API allows.
const harborPageSize = 100

// isHarbor reports whether the registry is Harbor, by requesting Harbor's ping endpoint, and caches
// the result. It returns an error only if the whole registry is unavailable. Any other failure
// counts as "not Harbor", because some registries respond to every unknown path with a server
// error.
func (c *Client) isHarbor(ctx context.Context) (bool, error) {
	if known := c.harbor.Load(); known != nil {
		return *known, nil
	}
	content, _, err := c.Get(ctx, "", "api/v2.0/ping", nil, nil, 100)
	if errors.Is(err, ErrUnavailable) || ctx.Err() != nil {
		return false, cmp.Or(err, ctx.Err())
	}
	is := err == nil && strings.TrimSpace(string(content)) == "Pong"
	if err == nil || IsFinal(err) {
		c.harbor.Store(&is)
	}
	return is, nil
}

// harborList reads all pages of a list in Harbor's own API. That API sends no authentication
// challenge, so harborList includes the password in every request.
func harborList[T any](ctx context.Context, c *Client, path string, add func(T)) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	for page := 1; page <= maxPages; page++ {
		query := url.Values{"page": {strconv.Itoa(page)}, "page_size": {strconv.Itoa(harborPageSize)}}
		content, err := c.GetWithPassword(ctx, "api/v2.0/"+path, query, maxList)
		if err != nil {
			return err
		}
		var items []T
		if err := jsonlimit.Unmarshal(content, &items, maxValues); err != nil || len(items) > harborPageSize {
			return &Error{Upstream: c.up.URL.Host, Sent: describeContent(content, "a list"), Err: fmt.Errorf("page %d of %s is not a valid list", page, path)}
		}
		for _, item := range items {
			add(item)
		}
		if len(items) < harborPageSize {
			return nil
		}
	}
	return &Error{Upstream: c.up.URL.Host, Sent: "too long a list", Err: fmt.Errorf("%s has more than %d pages", path, maxPages)}
}

// harborNames reads a list of repositories in Harbor's API.
func (c *Client) harborNames(ctx context.Context, path string) (names []string, err error) {
	err = harborList(ctx, c, path, func(r struct{ Name string }) {
		names = append(names, r.Name[:min(len(r.Name), maxNameLength)])
	})
	return names, err
}

// harborRepositories lists the repositories of a project. Unlike the catalog, this list is
// available to the project's robots.
func (c *Client) harborRepositories(ctx context.Context, project string) ([]string, error) {
	names, err := c.harborNames(ctx, "projects/"+project+"/repositories")
	if IsFinal(err) {
		err = fmt.Errorf("cannot list Harbor's project %s: %w; check that it exists, and that the login has the permission List Repository", project, err)
	}
	return names, err
}

// harborCatalog lists the repositories of all projects that the login can see, sorted.
func (c *Client) harborCatalog(ctx context.Context) (names []string, err error) {
	// Harbor would ignore a wrong password, and list only the public projects.
	_, err = c.GetWithPassword(ctx, "v2/", nil, maxList)
	if err == nil {
		names, err = c.harborNames(ctx, "repositories")
	}
	if IsFinal(err) {
		err = fmt.Errorf("%w: %w", ErrNoCatalog, err)
	}
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

type harborArtifact struct {
	Digest digest.Digest
	Tags   []struct {
		Name   string
		Pushed time.Time `json:"push_time"`
	}
}

// harborArtifacts lists the images of the repository project/name. Harbor omits their platforms and
// referrers.
func (c *Client) harborArtifacts(ctx context.Context, project, name string, add func(harborArtifact)) error {
	// Harbor requires the name to be escaped twice.
	err := harborList(ctx, c, "projects/"+project+"/repositories/"+url.PathEscape(url.PathEscape(name))+"/artifacts", add)
	if IsFinal(err) {
		err = fmt.Errorf("%w; the login needs Harbor's permission List Artifact", err)
	}
	return err
}

// harborPushTimes returns when the tags of the repository project/name were pushed.
func (c *Client) harborPushTimes(ctx context.Context, project, name string) (map[string]time.Time, error) {
	times := make(map[string]time.Time)
	err := c.harborArtifacts(ctx, project, name, func(a harborArtifact) {
		for _, tag := range a.Tags {
			if images.CheckTag(tag.Name) == nil && len(times) < maxNames {
				times[tag.Name] = tag.Pushed
			}
		}
	})
	return times, err
}

func (c *Client) harborUntagged(ctx context.Context, project, name string) (digests []digest.Digest, err error) {
	err = c.harborArtifacts(ctx, project, name, func(a harborArtifact) {
		if len(a.Tags) == 0 && images.CheckDigest(a.Digest) == nil {
			digests = append(digests, a.Digest)
		}
	})
	return digests, err
}
